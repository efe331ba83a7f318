"""Ctrl-C inside the SAT solver is an ordinary KeyboardInterrupt."""

import subprocess
import sys

PROGRAM = """
import itertools, os, signal, subprocess, types
from concur.histories.transactions import search

signal.signal(signal.SIGINT, signal.default_int_handler)
sits = [[pigeon * 14 + hole + 1 for hole in range(14)] for pigeon in range(15)]
apart = [[-a, -b] for hole in zip(*sits) for a, b in itertools.combinations(hole, 2)]
calls = itertools.count()
# Started beforehand: Python would ignore a KeyboardInterrupt that arrived in Popen.__del__.
killer = subprocess.Popen(f"read line; kill -INT {os.getpid()}", shell=True, stdin=subprocess.PIPE)

def spend(steps):
    if next(calls) == 1:
        os.write(killer.stdin.fileno(), b"now\\n")

state = types.SimpleNamespace(
    solver=None, clauses=sits + apart, assignment={}, budget=types.SimpleNamespace(spend=spend)
)
try:
    search.Search._solve(state)
except KeyboardInterrupt:
    print("interrupted")
"""


def test_ctrl_c_inside_the_solver_raises_keyboard_interrupt():
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, timeout=120)
    assert (done.stdout, done.stderr) == (b"interrupted\n", b"")
