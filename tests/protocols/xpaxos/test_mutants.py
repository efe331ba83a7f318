"""For each mutant, a run outside anarchy in which it loses a write that XPaxos keeps."""

from typing import Any

import pytest
from msgspec.structs import replace

from concur.logs import Log
from concur.machines.kv import Get, Put
from concur.messages import NOOP
from concur.protocols.xpaxos import XPaxos
from concur.protocols.xpaxos.messages import Certificate, Result, VCFinal
from concur.simulate.case import Case, failures
from tests.mutants import xpaxos as mutants
from tests.protocols.harness import Table
from tests.protocols.xpaxos.helpers import DELTA_S, cluster, link, node, settle_but


def slow_correct_replica(table: Table) -> None:
    """The primary loses its log, and the log of r2 arrives last."""
    table.wipe("r1")
    table.fire("r1", "suspect")
    settle_but(table, lambda wire: wire[0] == "r2")


def primary_omits_a_log(table: Table) -> None:
    table.wipe("r1")
    table.fire("r1", "suspect")
    table.settle(cut=link("r2", "r1"))
    table.fire("r1", "collect")


def primary_ignores_what_the_follower_collected(table: Table) -> None:
    table.wipe("r1")
    table.fire("r1", "suspect")
    settle_but(table, lambda wire: wire[:2] == ("r2", "r1") or type(wire[2]) is VCFinal)
    table.take(source="r2")
    table.fire("r1", "collect")
    [(source, to, final)] = table.take(VCFinal, "r3")
    table.hand((source, to, replace(final, reports=final.reports[-1:])))


def longer_log_of_an_earlier_view(table: Table) -> None:
    """No replica lies. The follower of view 0 has certified writes that view 1 drops."""
    table.write(0)
    for value in (7, 8, 9):
        table.ask(Put("x", value))
        table.settle(cut=link("r2", "r1"))
    table.crash("c1")
    table.crash("r2")
    table.run(8 * DELTA_S)
    table.restart("c1")
    table.write(1)
    table.crash("r1")
    table.restart("r2")
    table.fire("r3", "suspect")  # before lazy replication repairs r2
    table.run(8 * DELTA_S)


def log_that_only_its_holder_signed(table: Table) -> None:
    table.wipe("r1")
    liar = node(table, "r1")
    liar.log = Log([(NOOP, NOOP)] * 3)
    liar.certificate = Certificate(0, 3, liar.log.chain(), ("r1",))
    table.fire("r1", "suspect")


RUNS = {
    mutants.NoWait: slow_correct_replica,
    mutants.OnlyPrimaryCollects: primary_omits_a_log,
    mutants.NewLogUnchecked: primary_ignores_what_the_follower_collected,
    mutants.LongestLogWins: longer_log_of_an_earlier_view,
    mutants.MissingSignatures: log_that_only_its_holder_signed,
}


class Unchecked(dict[int, Any]):
    """Stands in for `Table.decided`, so that a run goes on until a client sees the harm."""

    def setdefault(self, slot: int, command: Any) -> Any:
        return command


@pytest.mark.parametrize("mutant", RUNS, ids=lambda mutant: mutant.name)
def test_the_mutant_loses_a_write_that_xpaxos_keeps(mutant: type[XPaxos]) -> None:
    def read_after_the_run(kind: type[XPaxos]) -> object:
        table = cluster(kind=kind)
        table.decided = Unchecked()
        RUNS[mutant](table)
        table.settle()
        return table.read(client="c2")

    assert read_after_the_run(XPaxos) == 1
    assert read_after_the_run(mutant) != 1


@pytest.mark.parametrize(("kind", "value"), [(XPaxos, 1), (mutants.OneReplySuffices, 2)])
def test_one_reply_lets_a_primary_make_up_a_result(kind: type[XPaxos], value: int) -> None:
    table = cluster(kind=kind)
    op = table.ask(Get("x"))
    settle_but(table, lambda wire: type(wire[2]) is Result)
    [(source, to, result)] = table.find(Result)
    table.hand((source, to, replace(result, result=b"\x02")))
    table.settle()
    assert table.result(op) == value


def test_random_lies_catch_the_missing_wait() -> None:
    def broken(protocol: XPaxos) -> set[str]:
        protocol.set_params(
            retry_s=0.079,
            snapshot_every=1,
            chunk_bytes_max=256,
            pipeline_max=1,
            delta_s=0.197,
            log_entries_max=50,
        )
        run = Case(
            protocol=protocol,
            replicas=3,
            clients=6,
            network="wan-3",
            workload="uniform:keys=1,reads=0.7,updates=0.3,think_s=0.118",
            faults="byzantine",
            seconds=28.368,
            seed=57,
        ).run()
        return set(dict(failures(run)))

    assert broken(mutants.NoWait()) == {"agreement", "linearizable"}
    assert broken(XPaxos()) == set()
