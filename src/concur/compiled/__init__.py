"""The modules that every message passes through, translated to C where there is a compiler.

There is one source. Installing translates MODULES with Cython, with the C types that the `.pxd`
files here give to their hottest names (setup.py). What comes of it is used as Python uses a `.pyc`:
only if it was made of the very files that are there. So after an edit, without a compiler, or with
CONCUR_PURE=1 (for a debugger, say), the same files run as they are, to the same trace.

Only the agenda and the slots have a `.pyx` in their place, for what cannot be said in Python.
Protocols are never translated.
"""

import os
import sys
from importlib.machinery import EXTENSION_SUFFIXES, ModuleSpec
from importlib.util import spec_from_file_location
from pathlib import Path
from zlib import crc32

HERE = Path(__file__).parent

MODULES = {types.stem: types for types in sorted(HERE.glob("concur.*.pxd"))}
"""The file with the C types of each, by the module's full name."""


def source_of(module: str) -> Path:
    return HERE.parents[1].joinpath(*module.split(".")).with_suffix(".py")


def stems() -> dict[str, str]:
    """What each translation is called. They know each other's layout, so all go stale together."""
    files = [*MODULES.values(), *sorted(HERE.glob("concur.*.pyx")), *map(source_of, MODULES)]
    files.append(HERE / "attributes.h")
    checksum = crc32(b"".join(file.read_bytes() for file in files))
    return {module: f"{module.replace('.', '-')}-{checksum:08x}" for module in MODULES}


def translations() -> dict[str, Path]:
    """Those to use, by module: all or none."""
    if os.environ.get("CONCUR_PURE") == "1" or not source_of("concur.node").exists():
        return {}
    found = {module: HERE / (stem + EXTENSION_SUFFIXES[0]) for module, stem in stems().items()}
    return found if all(map(Path.exists, found.values())) else {}


IN_USE = translations()


class Finder:
    """Lets `import` take a translation in the place of its source."""

    def find_spec(self, name: str, path: object, target: object = None) -> ModuleSpec | None:
        return spec_from_file_location(name, IN_USE[name]) if name in IN_USE else None


def prefer() -> None:
    """To be called before any of MODULES is imported."""
    if IN_USE:
        sys.meta_path.insert(0, Finder())
