"""Switches in the model checker: a sequencer may be replaced at any time, and that is explored."""

from typing import Any

import pytest
from msgspec.structs import replace

from concur.effects import Observe
from concur.properties import STANDARD, Broken, Property
from concur.protocols.hydra import Hydra
from concur.protocols.mrtom import MRTOM
from concur.protocols.nopaxos import NOPaxos
from concur.verify.budget import Budget
from concur.verify.scenario import Scenario
from concur.verify.verify import Verification, verify_scenario
from tests.scale import scaled


class NoLeaderInALaterSession(Property):
    """Not true: it shows that the search gets there."""

    name = "no_leader_in_a_later_session"
    watches = (Observe,)

    def after(self, state: Any, node: str, effect: Any) -> Any:
        if effect.name == "leader" and any(effect.values[0].sessions):
            raise Broken(f"{node} leads in {effect.values[0]}")
        return state


def searched(properties: tuple[Property, ...], **bounds: Any) -> Verification:
    here = Scenario(
        protocol=NOPaxos(), clients=1, commands=1, timeouts_max=0, properties=properties, **bounds
    )
    return verify_scenario(here, strategy="breadth-first", budget=Budget(states=60_000))


def test_a_sequencer_that_is_replaced_leads_to_a_view_with_its_session() -> None:
    found = searched((*STANDARD, NoLeaderInALaterSession()), faults="crash=1")
    assert found.property == NoLeaderInALaterSession.name
    assert any("s1" in event and "crash" in event for event in found.trace)


@pytest.mark.parametrize(
    ("protocol", "bounds"),
    [
        (MRTOM(), {"timeouts_max": 0}),
        (Hydra(), {"timeouts_max": "flush=1,silence=1", "clock_max": 1}),
    ],
    ids=lambda value: getattr(value, "name", ""),
)
def test_related_protocols_also_explore_sequencer_replacement(
    protocol: NOPaxos, bounds: dict[str, Any]
) -> None:
    here = Scenario(protocol=protocol, clients=1, commands=1, faults="crash=1", **bounds)
    budget = Budget(states=10_000)
    short = Budget(states=scaled(1_500, 10_000))
    assert verify_scenario(here, strategy="walks", budget=short).verdict == "unknown"
    watched = replace(here, properties=(*STANDARD, NoLeaderInALaterSession()))
    found = verify_scenario(watched, strategy="walks", budget=budget)
    assert found.property == NoLeaderInALaterSession.name


def test_every_order_of_messages_is_safe_while_one_host_crashes() -> None:
    found = searched(STANDARD, faults="crash=1", replicas=1)
    assert found.verdict == "holds"


def test_a_crashed_switch_does_not_count_as_state_loss() -> None:
    """What follows when more replicas forget than can be spared is not judged. Here none can be."""
    found = searched((*STANDARD, NoLeaderInALaterSession()), faults="crash=1", replicas=2)
    assert found.property == NoLeaderInALaterSession.name
