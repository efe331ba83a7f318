"""The pipeline that the gateways, the Python client and the simulator share, without I/O."""

from unittest.mock import Mock

import pytest

from concur import EPaxos
from concur.effects import Definite, Indefinite, Ok
from concur.features import COLLECTIONS
from concur.machines import MachineError, Redis
from concur.machines import redis as m
from concur.messages import encode
from concur.parts.client import FULL
from concur.serve.pipeline.batch_pacer import GATHER_S
from concur.serve.pipeline.room import OVER_QUOTA
from concur.serve.pipeline.submission import HOLD_S
from concur.serve.pipeline.throttle import LOG_FULL, POLL_S, WAIT_S_MAX
from concur.serve.redis.ticks import RedisPreamble
from tests.serve.pipeline.pipelines import Driver

SET, GET, DELETE = m.Set(b"k", b"v"), m.Get(b"k"), m.Delete((b"k",))
INCR, EXPIRE = m.IncrBy(b"n", 1), m.Expire(b"k", ttl_ms=1000)


def with_preamble(protocol=None, lifts=False):
    driver = Driver(Redis(), protocol)
    driver.submitter.preamble = RedisPreamble(
        driver.protocol, driver.gate, lambda: int(driver.now_s * 1000), lambda commands: lifts
    )
    return driver


def test_reads_and_writes_are_batched_apart_and_up_to_the_limit():
    driver = Driver(Redis(), keys_max=2)
    driver.add(SET, GET, INCR, INCR)
    assert driver.run() == [(SET, INCR), (GET,), (INCR,)]
    assert driver.answers == [None, 1, b"v", 2]


def test_a_command_that_is_larger_than_a_batch_goes_alone():
    driver, large = Driver(Redis(), bytes_max=100), m.Set(b"k", bytes(100))
    driver.add(SET, large, SET)
    assert driver.run() == [(SET,), (large,), (SET,)]


@pytest.mark.parametrize(("command", "batches"), [(GET, 3), (SET, 4)])
def test_the_batches_in_flight_are_limited(command, batches):
    driver = Driver(Redis())
    for _ in range(10):
        driver.add(command)
        driver.wait(GATHER_S)
    assert len(driver.sent) == batches


def test_commands_without_a_result_go_first_in_the_next_batch():
    driver = Driver(Redis(), keys_max=3)
    driver.add(INCR, SET, DELETE, INCR)
    driver.execute(1)
    assert (driver.run(), driver.answers) == ([(SET, DELETE, INCR)], [1, None, 1, 2])


@pytest.mark.parametrize("outcome", [Definite("no"), Indefinite("lost"), Ok(encode(None))])
def test_a_failed_batch_is_reported_and_not_repeated(outcome):
    driver = with_preamble()
    driver.add(SET, INCR)
    driver.add(DELETE, is_abandoned=lambda: True)
    driver.wait()
    driver.sent.pop()[1](outcome)
    assert (driver.run(), driver.answers) == ([], [outcome] * 2)
    assert driver.pipeline.pending == driver.pipeline.pending_bytes == 0


def test_a_batch_that_waits_for_the_session_is_not_admitted_again():
    driver = Driver(Redis())
    driver.add(INCR)
    driver.wait()
    driver.sent.pop()[1](FULL)
    driver.report(disk=0)
    driver.wait(HOLD_S)
    assert (driver.run(), driver.answers) == ([(INCR,)], [1])


def test_only_unordered_writes_pass_growth_that_is_slowed_down():
    driver = Driver(Redis())
    driver.report(log=0)
    driver.add(SET, DELETE, ordered=True)
    driver.add(EXPIRE)
    assert driver.run() == [(EXPIRE,)]
    driver.report()
    driver.wait(POLL_S)
    assert driver.run() == [(SET, DELETE)]


def test_growth_is_refused_once_the_log_has_long_been_full():
    driver = Driver(Redis())
    driver.add(SET)
    for _ in range(int(WAIT_S_MAX) + 1):
        assert not driver.answers
        driver.report(log=0)
        driver.wait(1)
    assert (driver.sent, driver.answers) == ([], [MachineError("Full", LOG_FULL)])


def test_a_write_behind_a_deletion_reads_the_quota_again():
    driver = with_preamble()
    driver.add(m.Set(b"k", bytes(10_000)), m.SetQuota(5000))
    driver.run()
    driver.add(INCR, DELETE, INCR, timed=True)
    tick, usage = m.Tick(1_000_000), (m.Usage(),)
    assert driver.run() == [usage, (tick, DELETE), usage, (tick, INCR)]
    assert driver.answers[2:] == [MachineError("Full", OVER_QUOTA), 1, 1]


def test_refusals_of_different_steps_keep_their_places():
    driver = with_preamble()
    driver.gate.level = COLLECTIONS
    driver.report(disk=0)
    driver.add(m.SetQuota(1), DELETE, SET, DELETE)
    assert driver.run() == [(m.Tick(1_000_000), DELETE, DELETE)]
    assert "needs feature level 4" in driver.answers[0].message
    assert driver.answers[1:] == [0, MachineError("Full", "the disk of r1 is full"), 0]


@pytest.mark.parametrize(
    ("protocol", "question"),
    [(None, m.Overdue(1_001_800)), (EPaxos(), m.KeyOverdue(1_001_800, b"k"))],
)
def test_a_read_of_an_overdue_key_is_repeated_even_if_the_clock_is_disputed(protocol, question):
    driver = with_preamble(protocol)
    driver.add(SET, EXPIRE, timed=True)
    driver.add(GET)
    driver.run()
    driver.wait(2)
    driver.submitter.guard = lambda timed, then: then("disputed" * timed)
    driver.add(EXPIRE, timed=True)
    driver.add(GET)
    assert driver.run() == [(question, GET), (m.Tick(1_002_000), GET)]
    assert driver.answers[2:] == [b"v", Definite("disputed"), None]
    driver.add(GET)
    assert driver.run() == [(GET,)]


def test_a_batch_is_decoded_once_on_its_way_to_the_client_node():
    driver = with_preamble(lifts=True)
    decode = driver.machine.decode = Mock(wraps=driver.machine.decode)
    driver.add(INCR, timed=True)
    driver.wait()
    recalled = driver.machine.recall(driver.sent[0][0])
    assert decode.call_count == 1
    assert driver.execute() == recalled == (m.LiftLimits(), m.Tick(1_000_000), INCR)
    assert driver.answers == [1]


def checked_just_now(protocol=None):
    driver = with_preamble(protocol)
    driver.add(SET, EXPIRE, timed=True)
    driver.run()
    return driver


@pytest.mark.parametrize("protocol", [None, EPaxos()])
@pytest.mark.parametrize(
    "command", [SET, GET, m.InDatabase(1, encode(SET)), m.Exec((encode(GET),))], ids=repr
)
def test_reads_and_plain_sets_need_no_time_after_a_recent_check(protocol, command):
    driver = checked_just_now(protocol)
    driver.add(command)
    assert driver.run() == [(command,)]


def test_a_write_carries_the_time_without_a_conflict_that_it_did_not_have():
    driver, many = checked_just_now(EPaxos()), m.MGet((b"a", b"b"))
    large = m.Append(b"n", bytes(3 << 20))
    for commands, ahead in [
        ((INCR, SET, GET, many), m.DeleteOverdue(1_000_000, b"n")),
        ((large,), m.DeleteOverdue(1_000_000, b"n")),
        ((m.Delete((b"a", b"b")),), m.Tick(1_000_000)),
    ]:
        driver.submitter.submit([*map(encode, commands)], False, lambda results: None)
        assert driver.run() == [(ahead, *commands)]


def test_refused_writes_add_at_most_one_tick_per_interval_to_the_log():
    driver = with_preamble()
    driver.report(disk=0)
    sent = []
    for _ in range(3):
        driver.add(INCR, INCR)
        sent += driver.run()
    assert sent == [(m.Tick(1_000_000),)]
    assert driver.answers == [MachineError("Full", "the disk of r1 is full")] * 6
