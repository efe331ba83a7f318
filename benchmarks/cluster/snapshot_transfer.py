"""Measure the CPU time of the steps in which a replica sends or installs a snapshot.

Sending is timed in two ways: as in a simulation, where the replica must encode the snapshot first,
and as in a real cluster, where the driver reads chunks of the saved file
(`concur.serve.storage.snapshot_reader`).
"""

import argparse
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks import calibration
from concur.effects import Snapshot
from concur.machines import Batch, Redis
from concur.machines.keyspace import Keyspace, bind
from concur.messages import digest
from concur.parts.transfer import decode_snapshot, encode_snapshot
from concur.serve.storage.disk import Disk
from concur.serve.storage.snapshot_reader import SnapshotReader
from concur.serve.storage.snapshots import content, name_of
from concur.sessions import Sessions

CHUNK_BYTES = 1 << 18


def cpu_ms(work: Callable[[], Any]) -> float:
    begin = time.process_time()
    work()
    return (time.process_time() - begin) * 1e3


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--keys", type=int, default=300_000)
    keys = parser.parse_args().keys
    machine, space = Batch(Redis()), Keyspace()
    for number in range(keys):
        space = bind(space, b"key:%012d" % number, b"v" * 128)
    snapshot = Snapshot(keys, (keys, "1"), machine.capture(space), Sessions(), ("r1",))
    calibration.show()
    data = encode_snapshot(snapshot, machine)
    encoding = cpu_ms(lambda: digest(encode_snapshot(snapshot, machine)))
    with tempfile.TemporaryDirectory(dir=".") as folder:
        name = name_of("r1", "", keys)
        Path(folder, name).write_bytes(content(name, snapshot, machine))
        reader = SnapshotReader(Disk(Path(folder)))
        part = partial(reader.part, "r1", "", keys)
        reading = [
            cpu_ms(partial(part, at, CHUNK_BYTES)) for at in range(0, len(data), CHUNK_BYTES)
        ]
        reader.close()
    installing = cpu_ms(lambda: decode_snapshot(data, machine))
    print(f"{keys:,} keys, {len(data) / 1e6:.0f} MB")
    print(f"encode it in a step: {encoding:.0f} ms")
    print(f"read a part of the saved file: {max(reading):.2f} ms at most, of {len(reading)}")
    print(f"take it over: {installing:.0f} ms")


if __name__ == "__main__":
    main()
