"""How many files this process may have open, and how many of them its connections may take.

Every connection is one. A node without any left can reach no peer and begin no file, so clients get
a share only, and are refused beyond it. (For the journal a few are held back: `Disk.create`.)
"""

import resource
from contextlib import suppress

WANTED = 1 << 16
"""More than all connections that a node accepts; systems give 1024 unless they are asked."""


def raise_files_max() -> None:
    """Let this process open as many as it wants, or as whoever started it allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    most = WANTED if hard == resource.RLIM_INFINITY else min(WANTED, hard)
    if soft != resource.RLIM_INFINITY and soft < most:
        with suppress(OSError, ValueError):  # macOS has a limit of its own below what it says
            resource.setrlimit(resource.RLIMIT_NOFILE, (most, hard))


def files_max() -> int:
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return WANTED if soft == resource.RLIM_INFINITY else soft


def gateway_share(gateways: int) -> int:
    """Connections to each of the gateways, which share five eighths of all files."""
    return files_max() * 5 // 8 // gateways


def peers_share() -> int:
    """Connections to the peers' port, where Python clients knock, too."""
    return files_max() // 8
