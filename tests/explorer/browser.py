"""Serve explorations, and open them in headless Chromium."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

from concur.explorer import Exploration
from concur.explorer.server import Server


@contextmanager
def serving(run: Exploration) -> Iterator[Server]:
    with Server(run) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
