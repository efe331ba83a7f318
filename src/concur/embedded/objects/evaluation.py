"""Run calls of an object's methods on its state, and describe their effects as patches."""

import decimal
import logging
import pickle
import random
from collections.abc import Callable
from dataclasses import replace
from io import BytesIO
from types import FunctionType, GeneratorType, ModuleType
from typing import Any

import msgspec

from concur.embedded.objects import layout, stored
from concur.embedded.objects.changes import ABSENT, Origins, diff
from concur.embedded.objects.classes import Code
from concur.embedded.objects.execution import (
    MISMATCH,
    OK,
    RAISED,
    CodeMismatch,
    Executor,
    encode_error,
    run_method,
)
from concur.embedded.objects.requests import UPGRADE, Call
from concur.embedded.objects.state import Instance, Release, Result, Step
from concur.values import Map

BYTES_ENOUGH = 1 << 20
"""An evaluation ends with the call that brings its results and patches to this size."""


class Job(msgspec.Struct, array_like=True):
    """The calls to evaluate. `failures` has the outcomes of those that have stopped a worker."""

    calls: list[Call]
    read_only: bool
    failures: dict[int, Result] = {}
    replicas: dict[str, tuple[Release, ...]] = {}


class Evaluation(msgspec.Struct, array_like=True):
    """The outcomes of the first few calls, and their encoded steps.

    `spoiled` says that the last one changed its class, so that its process must not run another.
    """

    outcomes: list[Result]
    steps: bytes
    spoiled: bool = False


def evaluate(
    executor: Executor, instance: Instance, job: Job, begin: Callable[[int, float], bool]
) -> Evaluation:
    """Run the calls of `job` in order, each after `begin(index, limit_s)` has returned true."""
    steps: list[bytes] = []
    outcomes: list[Result] = []
    code, size, spoiled = executor.code(instance.release), 0, False
    if (recorded := instance.fields.get(layout.FIELD)) != layout.layout_of(code):
        before, (instance, lost) = instance, layout.adapted(instance, code)
        if not job.read_only and instance.fields[layout.FIELD] != recorded:
            base = Instance(before.release) if recorded is None else before
            steps.append(_step(base, instance, {}, True))
        if lost:
            return Evaluation([_outgrown(instance.release, lost)] * len(job.calls), _joined(steps))
    attributes = {} if job.read_only else _class_attributes(code)
    for index, call in enumerate(job.calls):
        if size >= BYTES_ENOUGH or spoiled or not begin(index, call.limit_s):
            break
        origins: Origins = {}
        try:
            if index in job.failures:
                outcomes.append(job.failures[index])
                continue
            new, result = _run(executor, instance, job, call, origins)
            if new is not instance:
                step = _step(instance, new, origins, new.release != instance.release)
            outcome = OK, result
        except CodeMismatch as error:
            new, outcome = instance, (MISMATCH, stored.encode(str(error)))
        except BaseException as error:  # even `sys.exit()` fails only its own call
            new, outcome = instance, (RAISED, encode_error(error, code))
        if not job.read_only and (now := _class_attributes(code)) != attributes:
            name = min(name for name in now | attributes if now.get(name) != attributes.get(name))
            problem = TypeError(
                f"{instance.release.name}.{call.method}() changed the class attribute {name}, "
                "which is not replicated; give it an annotation to make it a field, or use a global"
            )
            new, outcome, spoiled = instance, (RAISED, encode_error(problem, code)), True
        if new is not instance:
            steps.append(step)
            size += len(step)
            if new.release != instance.release:
                attributes = _class_attributes(code := executor.code(new.release))
        instance, size = new, size + len(outcome[1])
        outcomes.append(outcome)
    return Evaluation(outcomes, _joined(steps), spoiled)


def _joined(steps: list[bytes]) -> bytes:
    return msgspec.msgpack.encode(list(map(msgspec.Raw, steps)))


def _run(
    executor: Executor, old: Instance, job: Job, call: Call, origins: Origins
) -> tuple[Instance, bytes]:
    if call.method == UPGRADE and not job.read_only:
        version, members = stored.decode(call.arguments)
        new = executor.upgraded(old, Map(job.replicas), version, members, origins={})
        if new is not old:
            names = layout.layout_of(executor.code(new.release))
            new = Instance(new.release, new.fields.put(layout.FIELD, names))
        return new, stored.encode(None)
    code = executor.code(old.release)
    schema = replace(code.schema, origins=origins)
    return run_method(code, schema, old, call.method, call.arguments, job.read_only)


def _outgrown(release: Release, lost: str) -> Result:
    return MISMATCH, stored.encode(
        f"object {release.name!r} is stored with {lost}, which this node's class lacks; give the "
        "node a class that has it, and remove or change it only in a new version"
    )


def _step(old: Instance, new: Instance, origins: Origins, whole: bool) -> bytes:
    patches = {
        name: patch
        for name, value in new.fields.items()
        if (patch := diff(old.fields.get(name, ABSENT), value, origins)) or whole
    }
    return msgspec.msgpack.encode(Step(patches, new.release if whole else None))


def _class_attributes(code: Code) -> dict[str, Any]:
    """Return values that differ once a class attribute has changed, other than a method."""
    return {
        f"{kind.__name__}.{name}": value if type(value) in _PLAIN else _contents(value)
        for kind in code.cls.__mro__[:-1]
        for name, value in vars(kind).items()
        if type(value) is not FunctionType
        and not (name[0] == "_" == name[-1] or name in code.fields or name == "_abc_impl")
    }


_PLAIN = stored.SCALARS - {float}  # NaN differs from itself
_STATELESS = (
    type, FunctionType, ModuleType, property, logging.Logger, random.Random, decimal.Context,
)  # fmt: skip


class _Pickler(pickle.Pickler):
    """Writes what an object holds. Nothing reads these bytes, except to compare them."""

    def reducer_override(self, value: Any) -> Any:
        if type(value) is GeneratorType and (frame := value.gi_frame):
            return str, (f"{frame.f_lasti} {frame.f_locals}",)
        if isinstance(value, _STATELESS) and value is not str:
            return str, (id(value),)
        return (str, ()) if type(value).__module__.startswith("numpy.random.") else NotImplemented


def _contents(value: Any) -> Any:
    try:
        _Pickler(file := BytesIO()).dump(value)
    except Exception:  # it holds a lock, a file or the like
        return repr(value), repr(getattr(value, "__dict__", None))
    return file.getvalue()
