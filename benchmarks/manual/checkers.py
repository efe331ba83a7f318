"""The table of the checkers' time and memory."""

import tempfile
from collections.abc import Callable
from functools import partial

from benchmarks.checkers import histories, transactions, verify_speed
from benchmarks.checkers.cost import Cost
from benchmarks.common import isolated
from benchmarks.manual.markdown import number, table, with_range
from benchmarks.manual.pages import Blocks

CORRECT_ANSWERS = ("True", "holds")


def costs(quick: bool) -> Blocks:
    with tempfile.TemporaryDirectory() as folder:
        tasks = prepare_tasks(folder, quick)
        rounds = []
        for _ in range(1 if quick else 5):
            rounds.append({title: isolated(task) for title, task in tasks.items()})
    rows = []
    for title in tasks:
        found = [each[title] for each in rounds]
        for cost in found:
            if cost.answer not in CORRECT_ANSWERS:
                raise RuntimeError(f"{title}: the answer for a correct system is {cost.answer}")
        seconds = with_range([cost.seconds for cost in found], digits=2)
        megabytes = number(max(cost.peak_bytes for cost in found) / 1e6)
        rows.append([title, seconds, megabytes])
    return {"checkers": table(["task", "seconds", "MB"], rows)}


def prepare_tasks(folder: str, quick: bool) -> dict[str, Callable[[], Cost]]:
    """Write the input file into `folder`, and return the checks by their titles."""
    divisor = 100 if quick else 1
    tasks: dict[str, Callable[[], Cost]] = {}

    unique, _, mixed, *_ = histories.TABLES["keys"]
    for row in unique, mixed:
        count = row.operations // divisor
        title = f"linearizability: {count:,} operations of {row.clients} clients on {row.name}"
        tasks[title] = partial(histories.check_row, row._replace(operations=count))

    count = 10_000 // divisor
    for shape in "TPC-C", "BlindW-RW":
        title = f"serializability: {count:,} transactions in the shape of Cobra's {shape}"
        tasks[title] = partial(transactions.measure_shape, shape, count, skewed=False)

    path = f"{folder}/history.edn"
    isolated(transactions.write_lists, path, count)
    title = f"serializability: `concur check` on {count:,} list-append transactions in EDN"
    tasks[title] = partial(transactions.measure_command, path, "serializable")

    name = "paxos-2" if quick else "paxos-3"
    model = verify_speed.ROWS[name].case
    title = f"model checking: all {model.unique:,} states without reductions ({model.title})"
    tasks[title] = partial(verify_speed.run, name)
    return tasks
