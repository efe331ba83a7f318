"""The former path of `gallery/worker_pool.py`, with its former entry point."""

import argparse
import asyncio
import runpy
from contextlib import suppress
from pathlib import Path

gallery = runpy.run_path(str(Path(__file__).parent / "gallery" / "worker_pool.py"))
factors, work, submit = gallery["factors"], gallery["work"], gallery["submit"]


async def main() -> None:
    parser = argparse.ArgumentParser(description="A replicated worker pool.")
    parser.add_argument("role", choices=["serve", "work", "submit"])
    parser.add_argument("numbers", type=int, nargs="*", default=[91])
    parser.add_argument("--address", default=gallery["ADDRESS"])
    args = parser.parse_args()
    await gallery["play"](args.role, args.address, args.numbers)


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        asyncio.run(main())
