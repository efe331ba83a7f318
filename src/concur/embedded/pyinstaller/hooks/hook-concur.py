"""Tell PyInstaller about the modules that Concur imports lazily, and the files that it reads."""

from pathlib import Path

from concur import compiled

PACKAGE = Path(__file__).parents[3]

_files = [
    path.relative_to(PACKAGE.parent)
    for path in sorted(PACKAGE.rglob("*.*"))
    if {"__pycache__", "pyinstaller"}.isdisjoint(path.relative_to(PACKAGE).parts)
]

hiddenimports = [
    ".".join(path.with_suffix("").parts).removesuffix(".__init__")
    for path in _files
    if path.suffix == ".py"
]
# The sources are included because a compiled module is used only if it matches them.
datas = [(str(PACKAGE.parent / path), str(path.parent)) for path in _files if path.suffix != ".so"]
binaries = [(str(path), "concur/compiled") for path in compiled.IN_USE.values()]

# Large extras that a node does not use. A program that imports one itself still gets it.
excludedimports = [
    "dask", "distributed", "grpc", "hypothesis", "matplotlib", "numpy", "optuna", "pandas",
    "polars", "pydantic", "pytest", "ray", "redis", "scipy",
]  # fmt: skip
