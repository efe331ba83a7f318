"""The decider of queues: it agrees with the search, and its examples are understood."""

from collections import Counter
from dataclasses import replace

from concur._internal.rng import Stream
from concur.histories.models.queue import QueueModel
from concur.histories.polynomial import DECIDERS
from concur.histories.polynomial.base import Subhistory
from concur.histories.polynomial.queue import decide_queue
from concur.machines.queue import Queue
from tests.histories.helpers import Ask, Call, history_of, random_calls
from tests.histories.polynomial.agreement import object_of, search_verdict
from tests.histories.polynomial.collections_helpers import QUEUE, decide
from tests.histories.polynomial.order_helpers import check_order
from tests.scale import scaled


def enqueue(process: int, value: int, call: int, end: int, type: str = "ok") -> Call:
    return Call(process, "enqueue", None, value, call, end, type)


def dequeue(process: int, result: int | None, call: int, end: int, type: str = "ok") -> Call:
    return Call(process, "dequeue", None, None, call, end, type, result)


def peek(process: int, result: int | None, call: int, end: int) -> Call:
    return Call(process, "peek", None, None, call, end, result=result)


def test_queue_decider_is_registered() -> None:
    assert decide_queue in DECIDERS[QueueModel].values()
    assert decide_queue in DECIDERS[Queue].values()


def test_value_that_overtook_another() -> None:
    calls = [enqueue(0, 1, 0, 10), enqueue(0, 2, 20, 30), dequeue(1, 2, 40, 50)]
    assert decide(QUEUE, [*calls, dequeue(1, 1, 60, 70)]) is False
    assert decide(QUEUE, [*calls, dequeue(2, 1, 45, 70)]) is True
    assert decide(QUEUE, calls) is False, "1 never came out"
    lost = dequeue(2, None, 49, 60, "info")
    assert decide(QUEUE, [*calls, lost]) is True
    assert decide(QUEUE, [*calls, enqueue(3, 3, 0, 5), lost]) is False, "one dequeue took one value"


def test_three_values_in_a_cycle_without_two_that_contradict_each_other() -> None:
    calls = [
        *(enqueue(0, 1, 0, 10), enqueue(0, 2, 20, 30), enqueue(1, 3, 0, 30)),
        *(peek(2, 3, 40, 50), dequeue(2, 3, 80, 90)),
        *(dequeue(3, 2, 40, 70), dequeue(4, 1, 60, 90)),
    ]
    assert decide(QUEUE, calls) is False
    for value in (1, 2, 3):
        assert decide(QUEUE, [c for c in calls if value not in (c.value, c.result)]) is True


def test_pending_dequeues_take_the_blocking_values() -> None:
    calls = []
    for i in range(100):
        start = 100 * i
        calls += [
            *(
                dequeue(1000 + i, None, start, start, "info"),
                enqueue(0, 2 * i, start + 1, start + 2),
            ),
            *(
                enqueue(0, 2 * i + 1, start + 3, start + 4),
                dequeue(0, 2 * i + 1, start + 5, start + 6),
            ),
        ]
    assert decide(QUEUE, calls) is True
    assert decide(QUEUE, [call for call in calls if call.process != 1050]) is False
    late = [replace(call, call=5200, end=5200) if call.process == 1050 else call for call in calls]
    assert decide(QUEUE, late) is False
    assert [line for line in explained(late) if "more" in line] == ["and so on, 42 more, up to"]


def explained(calls: list[Call]) -> list[str]:
    machine = QueueModel()
    decision = decide_queue(Subhistory(*object_of(history_of(calls), machine), machine))
    assert decision is not None
    return list(decision.anomaly)


def test_lengths_are_placed_where_the_queue_has_that_size() -> None:
    def length(told: int, call: int, end: int) -> Call:
        return Call(9, "length", None, None, call, end, result=told)

    calls = [enqueue(0, 1, 0, 10), enqueue(1, 2, 0, 10), dequeue(1, 1, 20, 30)]
    for told in range(4):
        assert decide(QUEUE, [*calls, length(told, 11, 12), dequeue(2, 2, 50, 60)]) is (
            True if told == 2 else None
        )
        within = [*calls, length(told, 5, 25), dequeue(2, 2, 50, 60)]
        assert decide(QUEUE, within) is (True if told < 3 else None)
    wrong = [dequeue(1, 2, 20, 30), dequeue(1, 3, 40, 50), length(0, 60, 70)]
    assert decide(QUEUE, [enqueue(0, 1, 0, 10), *wrong]) is False
    two = [length(1, 5, 25), Call(8, "length", None, None, 26, 28, result=2)]
    assert decide(QUEUE, [*calls[:2], *two]) is True, "first one, then two"
    two[1] = Call(8, "length", None, None, 3, 4, result=2)
    assert decide(QUEUE, [*calls[:2], *two]) is None, "two first, and nothing was taken"


def test_lengths_agree_with_the_search() -> None:
    answers = Counter[object]()
    machine = Queue()
    asks: list[Ask] = [("enqueue", None, i) for i in range(8)]
    asks += [("dequeue", None, None)] * 6 + [("length", None, None)] * 5 + [("peek", None, None)]
    for seed in range(scaled(500, 1500)):
        chance = Stream(seed, "lengths")
        pending = chance.choice([0.0, 0.15])
        calls = random_calls(chance, machine, asks, 9, 3, chance.choice([2, 6]), pending, wrong=0.4)
        history = history_of(calls, chance=chance)
        one = object_of(history, machine)
        found = decide_queue(Subhistory(one.operations, one.positions, one.timeline, machine))
        answers[None if found is None else not found.anomaly] += 1
        if found is None:
            continue
        expected = search_verdict(one.operations, one.timeline, machine)
        assert expected is (not found.anomaly), seed
        if not found.anomaly:
            check_order(one.operations, one.positions, one.timeline, machine, found.order())
    assert answers[True] > scaled(100, 300)
    assert answers[False] > scaled(66, 200)
    assert answers[None] < scaled(134, 400), answers
