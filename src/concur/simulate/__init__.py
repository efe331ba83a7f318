"""A deterministic discrete-event simulator for consensus protocols.

Start with `simulation`, which runs a workload and checks the result. `world` is the event loop and
the network, `hosts` models CPUs, disks and timers, and `load` drives the clients. `campaign` runs
many seeds, `shrink` minimises a failing run, and `trace` records and replays one.
"""

from concur._internal.exports import export_lazily

export_lazily(__name__)
