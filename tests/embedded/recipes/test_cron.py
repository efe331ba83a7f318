"""The cron launches each scheduled run at most once, and makes up missed runs as configured."""

import re
from datetime import datetime
from itertools import groupby, islice, product
from zoneinfo import ZoneInfo

import pytest

from concur._codec import codec
from concur.embedded.recipes.cron import AsyncCron, _matches
from concur.errors import BadInput
from concur.machines.coordination import Compare
from tests.embedded.recipes.harness import FAULTS, mutation_test, until


def second(run):
    return int(run.name[-3:-1])


def crash_at(simulate, step, **options):
    """Kill the first leader at a `step` of the run at 4 s. Return the launches' seconds."""
    launches = []

    async def program(node):
        async def reach(point, at):
            if (point, at, node.instance) == (step, 4, 0):
                await (node.pause(2.5) if "pause" in options else node.kill())

        async def record(term, at_s, status):
            await reach(f"before {status}", at_s % 60)
            run = await AsyncCron._record(cron, term, at_s, status)
            await reach(f"after {status}", at_s % 60)
            return run

        async def job(run):
            launches.append(second(run))
            await reach("in the job", launches[-1])

        await until(0.5 + node.instance)
        node.cancels_tasks = False
        cron = node.cron("c", "*/2 * * * * *", missed="all", ttl_s=1)
        cron._record = record
        lookup = (lambda run: second(run) in launches) if options.get("lookup") else None
        async with cron.running(job, idempotent="idempotent" in options, lookup=lookup):
            await until(7)

    simulate(program, instances=2)
    return launches


def a_crash_at_any_step_repeats_no_run(simulate):
    for step in ("before running", "in the job", "before done", "after done"):
        assert crash_at(simulate, step) == [2, 4, 6]
    assert crash_at(simulate, "after running") == [2, 6]


def a_successor_completes_what_it_safely_can(simulate):
    assert crash_at(simulate, "after running", lookup=True) == [2, 4, 6]
    assert crash_at(simulate, "after running", lookup=True, pause=True) == [2, 4, 6]
    assert crash_at(simulate, "in the job", lookup=True) == [2, 4, 6]
    assert crash_at(simulate, "in the job", idempotent=True) == [2, 4, 4, 6]


def a_deposed_leader_launches_nothing(simulate):
    launches = []

    async def program(node):
        node.cancels_tasks = False
        await until(0.5 + node.instance / 2)
        cron = node.cron("c", "* * * * * *", missed="all", ttl_s=1)
        async with cron.running(lambda run: launches.append(second(run))):
            await until(2.5)
            if node.instance == 0:
                await node.pause(4)
            await until(12.5)

    async def observer(node):
        latest_s = 0
        async for event in node.store.watch("concur/cron/c/last", since=0):
            at_s = codec.decode(event.item.value)[0] % 60
            assert at_s >= latest_s, "a successor would repeat runs"
            if (latest_s := at_s) >= 11:
                return

    for faults in ({}, FAULTS):  # with faults, the paused instance may not be the leader
        launches.clear()
        simulate(*[program] * 3, observer, **faults)
        assert launches == sorted(set(launches))
        assert len(launches) >= 8


async def launch_before_the_commit(self, term, job, at_s):
    await self._node.run_callback(job, self._run(at_s, term.token, "running"))
    await self._record(term, at_s, "done")


async def name_from_the_current_time(self, term, job, at_s):
    await self._record(term, at_s, "running")
    await self._node.run_callback(job, self._run(int(self._node.time()), term.token, "running"))
    await self._record(term, at_s, "done")


async def record_without_fencing(self, term, at_s, status, record=AsyncCron._record):
    term.guard = Compare(b"any", "version", "==", 0)
    return await record(self, term, at_s, status)


async def launch_while_deposed(self, term, job, at_s):
    await self._node.run_callback(job, await self._record(term, at_s, "running"))
    await self._record(term, at_s, "done")


test_the_check_passes_and_catches_its_mutants = mutation_test(
    (a_crash_at_any_step_repeats_no_run, (AsyncCron, "_launch", launch_before_the_commit)),
    (
        a_successor_completes_what_it_safely_can,
        (AsyncCron, "_launch", name_from_the_current_time),
        (AsyncCron, "_launch", launch_while_deposed),
    ),
    (a_deposed_leader_launches_nothing, (AsyncCron, "_record", record_without_fencing)),
)


@pytest.mark.parametrize(
    ("missed", "expected"), [("all", [3, 6, 9, 12]), ("latest", [3, 9, 12]), ("skip", [3, 12])]
)
def test_missed_runs(simulate, caplog, missed, expected):
    launches = []

    def job(run):
        launches.append(second(run))
        raise RuntimeError("out of paper")

    async def program(node):
        cron = node.cron("c", "*/3 * * * * *", missed=missed, grace_s=1)
        assert await cron.last() is None
        for start_s, end_s in [(1, 4), (10.5, 13)]:
            await until(start_s)
            async with cron.running(job):
                await until(end_s)
        return await cron.last()

    (last,) = simulate(program).results_
    assert (launches, last.name, last.status) == (expected, "c@2025-01-01T00:00:12Z", "failed")
    assert "out of paper" in caplog.text


def test_time_zones_and_bad_schedules(simulate):
    async def program(node):
        def upcoming(schedule, start):
            node.time = datetime.fromisoformat(start).timestamp
            times = node.cron("c", schedule, zone="Europe/Paris").upcoming(2)
            return [f"{time:%d %H:%M%z}" for time in times]

        assert upcoming("30 2 * * *", "2025-03-30T00:00Z") == ["30 03:00+0200", "31 02:30+0200"]
        assert upcoming("30 2 * * *", "2025-10-26T00:00Z") == ["26 02:30+0200", "27 02:30+0100"]
        assert upcoming("30 2 * * *", "2025-10-26T01:10Z") == ["27 02:30+0100", "28 02:30+0100"]
        assert upcoming("30 * * * *", "2025-10-26T00:00Z") == ["26 02:30+0200", "26 02:30+0100"]
        assert upcoming(" @Daily\n", "2025-01-01T00:00Z") == ["02 00:00+0100", "03 00:00+0100"]
        for schedule in ["61 * * * *", "", "@reboot", "0 0 30 2 *", "0 3 * * * backup.sh", None]:
            with pytest.raises(BadInput, match="minute hour day month weekday"):
                node.cron("c", schedule)
        for zone in ["Paris", "", "../x", "Europe", None]:
            with pytest.raises(BadInput, match="Europe/Paris"):
                node.cron("c", "@daily", zone=zone)
        with pytest.raises(BadInput, match="expected a function"):
            node.cron("c", "@daily").running(None)

    simulate(program)


@pytest.mark.parametrize(
    ("zone", "change"),
    [
        ("Australia/Lord_Howe", "2025-10-04T15:30Z"), ("Australia/Lord_Howe", "2025-04-05T15:00Z"),
        ("Pacific/Chatham", "2025-09-27T14:00Z"), ("Antarctica/Troll", "2025-10-26T01:00Z"),
        ("Pacific/Apia", "2011-12-30T10:00Z"), ("America/Havana", "2025-11-02T05:00Z"),
    ],
)  # fmt: skip
def test_a_schedule_runs_whenever_the_local_time_matches_however_the_clocks_move(zone, change):
    zone, change_s = ZoneInfo(zone), int(datetime.fromisoformat(change).timestamp())
    quarters = range(change_s - 3 * 86400, change_s + 3 * 86400, 900)
    local = {at_s: f"{datetime.fromtimestamp(at_s, zone):%H:%M}" for at_s in quarters}
    schedules = {"0 0 9 * * *": "09:00", "45 * * * *": ":45", "*/30 0-3 * * *": "0[0-3]:[03]0"}
    starts = range(change_s - 3 * 3600 + 1, change_s + 3 * 3600, 1800)
    for (schedule, pattern), start_s in product(schedules.items(), starts):
        due = [at_s for at_s in quarters if re.search(pattern, local[at_s])]
        for reverse in (False, True):
            ahead = start_s.__gt__ if reverse else start_s.__lt__
            found = (at_s for at_s, _ in groupby(_matches(schedule, zone, start_s, reverse)))
            expected = sorted(filter(ahead, due), reverse=reverse)[:8]
            assert list(islice(filter(ahead, found), len(expected))) == expected


def test_a_schedule_of_only_skipped_times_ends():
    assert not list(_matches("0 30 2 * 3 0L", ZoneInfo("Europe/Paris"), 1.8e9))
