"""A saga completes or is compensated in reverse order, whichever step its process dies in."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from functools import partial

import pytest

from concur._codec import codec
from concur.embedded.recipes.saga import AsyncSaga, Outcome
from concur.errors import BadInput
from concur.machines.coordination import Compare
from tests.embedded.recipes.harness import ERRORS, FAULTS, mutation_test, until


class Services:
    """Idempotent participants. "c" fails after its effect, and its first compensation fails."""

    def __init__(self):
        self.effects, self.keys, self.flaky = {}, set(), set()

    def steps(self, interrupt):
        async def call(kind, name, step):
            effects, effect = self.effects.setdefault(step.id, []), kind + name
            await interrupt(step.id, f"before {effect}")
            if effect == "Cc" and step.id not in self.flaky:
                self.flaky.add(step.id)
                raise ConnectionError
            if (kind, step.key) not in self.keys and ("C", step.key) not in self.keys:
                self.keys.add((kind, step.key))
                effects.append(effect)
            await interrupt(step.id, f"after {effect}")
            if effect == "Tc" and step.input == "fail":
                raise TimeoutError
            return name.upper()

        return {name: (partial(call, "T", name), partial(call, "C", name)) for name in "abc"}


EFFECTS = {"pass": ["Ta", "Tb", "Tc"], "fail": ["Ta", "Tb", "Tc", "Cc", "Cb", "Ca"]}
CASES = [
    (f"{when} {e}", input)
    for input in EFFECTS
    for e in EFFECTS[input]
    for when in ("before", "after")
]


def interrupted_at_each_step(simulate, stop, **faults):
    services = Services()

    async def starter(node):
        async def interrupt(id, point):
            if id == str(node.instance) and point == CASES[node.instance][0] and not stopped:
                stopped.append(point)
                await stop(node)

        stopped, node.cancels_tasks = [], False
        trips = node.saga("s", services.steps(interrupt), ttl_s=1)
        await until(1)
        while True:
            with suppress(*ERRORS):
                return await trips.run(str(node.instance), CASES[node.instance][1])

    async def successor(node):
        trips = node.saga("s", services.steps(lambda *_: asyncio.sleep(0)), ttl_s=1)
        async with trips.recovering():
            await until(9)
            assert await trips.pending() == []
            return [await trips.outcome(str(at)) for at in range(len(CASES))]

    run = simulate(*[starter] * len(CASES), successor, timeout_s=30, **faults)
    assert [o and o.completed for o in run.results_[-1]] == [input == "pass" for _, input in CASES]
    assert services.effects == {str(at): EFFECTS[case[1]] for at, case in enumerate(CASES)}


def another_process_resumes_after_a_kill(simulate):
    interrupted_at_each_step(simulate, lambda node: node.kill())


def a_paused_owner_does_no_harm(simulate):
    interrupted_at_each_step(simulate, lambda node: node.pause(3), **FAULTS)


def a_late_action_is_refused(simulate):
    async def program(node):
        async def reserve(step):
            if node.instance == 1:
                raise TimeoutError
            await node.pause(3)
            await node.dict("flights").put(step.id, "reserved", guard=step.guard)

        async def cancel(step):
            await node.dict("flights").delete(step.id)

        node.cancels_tasks = False
        await until(1 + node.instance / 2)
        outcome = await node.saga("s", {"flight": (reserve, cancel)}, ttl_s=1).run("x")
        return outcome.error, await node.dict("flights").items()

    assert simulate(program, instances=2).results_ == [("flight: TimeoutError()", [])] * 2


async def log_no_intent(self, owner, *writes, log=AsyncSaga._log):
    """Log the first step only once it has run."""
    if len(writes) == 1 and codec.decode(writes[0].value)["at"] == 0:
        writes = ()
    return await log(self, owner, *writes)


async def spare_the_failed_step(self, record, step, act=AsyncSaga._act):
    record = await act(self, record, step)
    return replace(record, at=record.at - 1) if record.error else record


async def compensate_once(self, record, step, compensate=AsyncSaga._compensate):
    return await compensate(self, record, step) or True


async def act_with_a_new_key(self, record, step, act=AsyncSaga._act):
    return await act(self, record, step._replace(key=self._node.unique()))


async def act_without_the_guard(self, record, step, act=AsyncSaga._act):
    return await act(self, record, step._replace(guard=Compare(b"any", "version", "==", 0)))


async def log_without_fencing(self, owner, *writes):
    return (await self._store.txn(then=writes)).revision


test_the_check_passes_and_catches_its_mutants = mutation_test(
    (
        another_process_resumes_after_a_kill,
        (AsyncSaga, "_log", log_no_intent),
        (AsyncSaga, "_act", spare_the_failed_step),
        (AsyncSaga, "_act", act_with_a_new_key),
        (AsyncSaga, "_compensate", compensate_once),
    ),
    (a_paused_owner_does_no_harm,),
    (
        a_late_action_is_refused,
        (AsyncSaga, "_act", act_without_the_guard),
        (AsyncSaga, "_log", log_without_fencing),
    ),
)


def test_outcomes_and_misuse(simulate):
    async def program(node):
        calls = []
        steps = {"a": (lambda step: step.input + 1, calls.append), "b": (calls.append, None)}
        trips = node.saga("s", steps)
        expected = Outcome(True, {"a": 2, "b": None}, None)
        assert await asyncio.gather(trips.run("x/1", 1), trips.run("x/1", 1)) == [expected] * 2
        assert [(step.key, step.results) for step in calls] == [("s/x%2F1/b", {"a": 2})]
        with pytest.raises(BadInput, match="another input"):
            await trips.run("x/1", 2)
        assert (await trips.forget("x/1"), await trips.outcome("x/1")) == (True, None)
        with pytest.raises(BadInput, match="1 MiB"):
            await trips.run("y", bytes(1 << 20))
        unstorable = await node.saga("t", {"a": (lambda step: print, None)}).run("x")
        assert "cannot store" in unstorable.error
        with suppress(TimeoutError):
            async with asyncio.timeout(1):
                await node.saga("s", {"old": (lambda step: asyncio.sleep(9), None)}).run("z/%")
        assert await trips.pending() == ["z/%"]
        with pytest.raises(BadInput, match="other steps"):
            await trips.run("z/%")
        for bad in [[], {}, {"a": print}, {"a": (None, print)}, {"": (print, None)}]:
            with pytest.raises(BadInput):
                node.saga("s", bad)

    simulate(program)


def test_a_record_at_the_size_limit_can_still_be_compensated(simulate):
    def fail(step):
        raise ValueError("x" * 1000)

    async def program(node):
        undone = []
        saga = node.saga("s", {"a": (fail, lambda step: undone.append(step.key))})
        return (await saga.run("1", bytes((1 << 20) - 200))).completed, undone

    assert simulate(program).results_ == [(False, ["s/1/a"])]
