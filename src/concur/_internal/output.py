"""Write result files atomically, and check their paths before a long run starts."""

import os
from pathlib import Path

from concur.errors import BadInput


def check_target(what: str, path: str | Path) -> None:
    """Raise BadInput if a result cannot be written to `path`. Creates no file.

    `what` names the result in errors. Links and devices are rejected because results are moved into
    place by a rename, which would replace them.
    """
    target = Path(path)
    folder = target.parent
    if target.is_dir():
        raise BadInput(f"{what} {path}: is a folder, expected the name of a file")
    if target.is_symlink() or (target.exists() and not target.is_file()):
        raise BadInput(f"{what} {path}: is a link or a device, expected a file of its own")
    if not folder.is_dir():
        raise BadInput(f"{what} {path}: there is no folder {folder}, expected one that exists")
    if not os.access(folder, os.W_OK) or (target.exists() and not os.access(target, os.W_OK)):
        raise BadInput(f"{what} {path}: not writable, expected a file that can be written")


def write_whole(what: str, path: str | Path, text: str) -> None:
    """Write `text` to `path` atomically, through a temporary file and a rename.

    `what` names the result in errors. On failure, removes the temporary file and raises BadInput.
    """
    check_target(what, path)
    target = Path(path)
    scratch = target.with_name(f".{target.name}.{os.getpid()}.part")
    try:
        scratch.write_text(text, "utf-8")
        scratch.replace(target)
    except OSError as error:
        raise BadInput(f"{what} {path}: {error.strerror}, expected a writable file") from None
    finally:
        scratch.unlink(missing_ok=True)
