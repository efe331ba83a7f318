"""Make Ctrl-C end the pytest run even during a search.

A search catches Ctrl-C and returns a partial result, so the test run would otherwise continue.
"""

import signal
import threading
from collections.abc import Iterator
from types import FrameType

import pytest


@pytest.fixture(autouse=True)
def ctrl_c_ends_the_run() -> Iterator[None]:
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    pressed = False

    def note(number: int, frame: FrameType | None) -> None:
        nonlocal pressed
        pressed = True
        raise KeyboardInterrupt

    before = signal.signal(signal.SIGINT, note)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, before)
    if pressed:
        pytest.exit("Ctrl-C", returncode=pytest.ExitCode.INTERRUPTED)
