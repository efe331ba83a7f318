"""docs/reference/faults.md has the fields that schedules accept, and its examples run."""

import json
import re
from typing import get_args

import msgspec
import pytest

from concur import Simulation
from concur.faults.catalogue import AnyFault
from concur.faults.schedule import _File
from tests.cli.guides import blocks, run_guide
from tests.tidy.repository import ROOT

PAGE = (ROOT / "docs" / "reference" / "faults.md").read_text("utf-8")
SINGLE_FAULTS = re.findall(r'`(\{"fault".*?)`', PAGE)


def rows(header):
    """Yield the code spans in each cell, for each row of the tables with this header."""
    for table in PAGE.split(f"{header}\n")[1:]:
        for row in table.partition("\n\n")[0].splitlines()[1:]:
            yield [re.findall(r"`(.*?)`", cell) for cell in row.split("|")[1:-1]]


def documented_defaults(fields):
    parts = (field.partition("=") for field in ["at_s", "for_s=0", *fields])
    return {name: json.loads(default) if default else ... for name, _, default in parts}


def declared_defaults(fault):
    return {
        field.encode_name: ... if field.required else json.loads(json.dumps(field.default))
        for field in msgspec.structs.fields(fault)
    }


def test_every_fault_is_listed_with_its_fields_and_defaults():
    documented = {
        name: documented_defaults(fields)
        for names, fields, _ in rows("| fault | fields | meaning |")
        for name in names
    }
    assert documented == {fault.__name__: declared_defaults(fault) for fault in get_args(AnyFault)}


def test_every_key_of_a_schedule_is_listed():
    assert tuple(key for (key,), _ in rows("| key | meaning |")) == _File.__struct_fields__


def test_the_schedule_runs_with_the_command_below_it(tmp_path):
    (tmp_path / "my_faults.json").write_text(*blocks("reference/faults.md", "json"))
    (printed,) = run_guide(blocks("reference/faults.md", "sh"), tmp_path)
    assert "No violation" in printed


@pytest.mark.parametrize("fault", SINGLE_FAULTS, ids=lambda text: json.loads(text)["fault"])
def test_an_example_of_one_fault_changes_a_run(fault, tmp_path):
    histories = []
    for faults in [], [json.loads(fault)]:
        path = tmp_path / f"{len(faults)}.json"
        path.write_text(json.dumps({"heal_at_s": 1 if "Lasting" in fault else 3, "faults": faults}))
        run = Simulation("raft", clients=1, seed=1)
        run.run("mixed:think_s=0.1", faults=str(path), seconds=4)
        assert run.violations_ == ()
        histories.append(run.history_.operations())
    assert histories[0] != histories[1]
