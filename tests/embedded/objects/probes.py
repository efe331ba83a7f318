"""Run a function as a replicated method, and measure the work that it takes."""

import gc
import sys
from typing import Any

import concur
from tests.embedded.objects.bank import ACTIONS


def action(function):
    name = str(len(ACTIONS))
    ACTIONS[name] = function
    return name


def lines_run(function):
    count = 0

    def trace(frame, event, argument):
        nonlocal count
        count += 1
        return trace

    before = sys.gettrace()
    gc.disable()  # or the finalizers of other tests' objects would count
    sys.settrace(trace)
    try:
        function()
    finally:
        sys.settrace(before)
        gc.enable()
    return count


def box(hint, initial=None, **options):
    @concur.replicated(fingerprint="box", **options)
    class Box:
        value: hint | None = initial

        @concur.command
        def save(self, value: hint) -> Any:
            self.value = value
            return value

        @concur.command
        def do(self, name: str) -> Any:
            return ACTIONS[name](self)

        @concur.query
        def get(self) -> Any:
            return self.value

    return Box
