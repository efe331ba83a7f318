"""Measure the CPU time of `concur check` on ten-line histories, which is mostly start-up.

    python -m benchmarks.checkers.start_up [--rounds N] [OTHER_CONCUR ...]

Each further `concur` executable, such as that of an earlier release, gets its own column. The runs
are interleaved, and an uncounted first round fills the bytecode caches. Times are medians of user
plus system time, in milliseconds.
"""

import argparse
import json
import os
import resource
import subprocess
import sys
import tempfile
from pathlib import Path
from statistics import median

OPERATIONS: dict[str, list[tuple[str, object]]] = {
    "register": [("write", 1), ("read", 1), ("write", 2), ("read", 2), ("write", 3)],
    "list-append": [("txn", [["append", 1, n]]) for n in range(5)],
}


def write_histories(folder: Path) -> list[tuple[str, Path]]:
    """Write a valid history for each model and format, and return the models and the files."""
    found = []
    for model, operations in OPERATIONS.items():
        events = [(type, f, value) for f, value in operations for type in ("invoke", "ok")]
        jsonl = [json.dumps({"process": 0, "type": t, "f": f, "value": v}) for t, f, v in events]
        edn = [f"{{:process 0 :type :{t} :f :{f} :value {v}}}" for t, f, v in events]
        edn = [line.replace("'append'", ":append") for line in edn]
        for suffix, lines in (("jsonl", jsonl), ("edn", edn)):
            path = folder / f"{model}.{suffix}"
            path.write_text("\n".join(lines) + "\n")
            found.append((model, path))
    return found


def cpu_ms(command: list[str], cache: Path) -> float:
    """Run a command, and return its CPU time."""
    env = os.environ | {"PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": str(cache)}
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(command, env=env, check=True, capture_output=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return 1e3 * (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("others", nargs="*", metavar="OTHER_CONCUR")
    parser.add_argument("--rounds", type=int, default=9)
    options = parser.parse_args()
    programs = [str(Path(sys.executable).with_name("concur")), *options.others]
    print("Columns:", ", ".join(programs))
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for model, path in write_histories(folder):
            commands = [[program, "check", str(path), "--model", model] for program in programs]
            rounds = [
                [cpu_ms(command, folder / "cache") for command in commands]
                for _ in range(options.rounds + 1)
            ]
            times = (f"{median(column):6.0f} ms" for column in zip(*rounds[1:], strict=True))
            print(f"{path.name:<18}", *times, flush=True)


if __name__ == "__main__":
    main()
