"""Copy a directory into memory, and put such an image back."""

import os
import tempfile
from pathlib import Path


def scratch():
    """Return a temporary directory, in memory where the system has such a file system."""
    memory = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
    return tempfile.TemporaryDirectory(prefix="concur-lifecycle-", dir=memory)


def read_image(directory: Path):
    """Return the contents of every file by relative path. A directory's contents are None."""
    if not directory.exists():
        return {}
    paths = (directory, *sorted(directory.rglob("*")))
    return {p.relative_to(directory): None if p.is_dir() else p.read_bytes() for p in paths}


def used_bytes(directory: Path):
    return sum(path.stat().st_size for path in directory.rglob("*") if path.is_file())


def write_image(directory: Path, image):
    """Make `directory` equal to `image`, without touching the files that already are."""
    present = read_image(directory)
    for name, data in reversed(present.items()):
        if name not in image:
            (os.rmdir if data is None else os.unlink)(directory / name)
    for name, data in image.items():
        if data is None:
            (directory / name).mkdir(exist_ok=True)
        elif data != present.get(name):
            (directory / name).write_bytes(data)
