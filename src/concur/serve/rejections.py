"""Why a command was not executed, in words for whoever asked for it."""

from typing import Any

from concur.effects import Definite
from concur.machines import Batch
from concur.machines.redis import Tick

SHOWN_MAX = 200
"""Characters of the commands that were chosen instead; a value may have megabytes."""


def why(outcome: Definite, machine: Batch[Any]) -> str:
    """With what was chosen, where that is one batch of `machine` for ever."""
    if outcome.chosen is None:
        return outcome.error
    chosen = [repr(each) for each in machine.decode(outcome.chosen) if type(each) is not Tick]
    words = ", ".join(chosen)
    if len(words) > SHOWN_MAX:
        words = f"{words[:SHOWN_MAX]}..."
    return f"{outcome.error}: {words}"
