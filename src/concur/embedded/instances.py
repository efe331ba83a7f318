"""`ProgramNode`: what an instance of a `Program` gets, in the simulator and on real processes."""

import asyncio
import inspect
import traceback
from collections.abc import Iterable
from pathlib import Path
from types import FrameType
from typing import Any

from concur.embedded.handle import AsyncNode

_LIBRARIES = Path(__file__).parents[1], Path(asyncio.__file__).parent


class ProgramNode(AsyncNode):
    """The node of an instance of a `Program`, which can also pause and kill instances.

    Attributes
    ----------
    instance : int
        The number of this instance, from 0.
    """

    instance: int

    async def pause(self, for_s: float, instance: int | None = None) -> None:
        """Freeze `instance`, by default this one, for `for_s` seconds, like SIGSTOP.

        Overlapping pauses end with the last. A task that pauses itself is the first to continue.
        """
        raise NotImplementedError

    async def kill(self, instance: int | None = None, *, restart: bool = False) -> None:
        """End `instance`, by default this one, without any cleanup, like SIGKILL.

        With `restart`, its program starts again from the beginning, unless it had already ended.
        """
        raise NotImplementedError


def waiting_places(
    tasks: Iterable["asyncio.Task[Any]"], running: FrameType | None = None
) -> list[str]:
    """Return a phrase for each line of the user's code at which one of `tasks` waits.

    `running` is the current frame of the tasks' thread, which shows a task that blocks the loop.
    """
    stack = [frame for frame, _ in traceback.walk_stack(running)] if running else []
    busy = [frame for frame in reversed(stack) if frame.f_code.co_flags & inspect.CO_COROUTINE]
    places = _innermost("is busy at", busy)
    for task in tasks:
        frames = []
        awaited: Any = task.get_coro()
        while (frame := getattr(awaited, "cr_frame", None)) is not None and frame not in busy:
            frames.append(frame)
            awaited = getattr(awaited, "cr_await", None)
        places += _innermost("waits at", frames)
    return list(dict.fromkeys(places))


def _innermost(verb: str, frames: list[FrameType]) -> list[str]:
    """Describe the last of `frames` that is in the user's code, if there is one."""
    return [
        f"{verb} {frame.f_code.co_filename}:{frame.f_lineno} in {frame.f_code.co_name}"
        for frame in frames
        if not any(map(Path(frame.f_code.co_filename).is_relative_to, _LIBRARIES))
    ][-1:]
