"""The backup file that is stored in the repository."""

from pathlib import Path

STORED = Path(__file__).parent / "data" / "redis-v1.backup"
