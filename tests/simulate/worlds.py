"""A small simulated cluster into which a test injects faults."""

from concur.faults.base import Fault
from concur.faults.schedule import Schedule
from concur.machines import machine
from concur.simulate.costs import Costs
from concur.simulate.world import World
from tests.faults.solo import NEAR, Claims, Solo


def world(protocol: Solo | None = None, replicas: int = 3) -> World:
    made = World(
        protocol or Claims(),
        replicas=replicas,
        clients=2,
        network=NEAR,
        machine=machine("kv"),
        seed=1,
        costs=Costs(),
    )
    made.completions = lambda *_: None
    made.start()
    made.run(0)
    return made


def inject(cluster: World, fault: Fault, heal_at_s: float = 100.0) -> None:
    cluster.apply(Schedule((fault,), heal_at_s))
