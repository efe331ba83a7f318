"""A bounded model checker that explores every order of messages, timeouts, crashes and choices.

`verify` checks a built-in or user-defined protocol by running its real node code. `explore` visits
all states of any `Model`. A `System` is a model of actors, each defined by a `Behaviour`, that
exchange messages. See docs/guides/verify.md.
"""

from concur.verify.budget import Budget, Progress
from concur.verify.counterexamples.counterexample import Counterexample
from concur.verify.engine.behaviour import Behaviour, Observer, Step, Unobserved
from concur.verify.engine.packing import UNBOUNDED
from concur.verify.engine.system import Action, Parts, System
from concur.verify.exploration import Exploration, Moment
from concur.verify.explore import explore
from concur.verify.model import Model
from concur.verify.scenario import Scenario
from concur.verify.verify import Verification, verify, verify_scenario
from concur.verify.walks.walk import walk

__all__ = [
    "UNBOUNDED",
    "Action",
    "Behaviour",
    "Budget",
    "Counterexample",
    "Exploration",
    "Model",
    "Moment",
    "Observer",
    "Parts",
    "Progress",
    "Scenario",
    "Step",
    "System",
    "Unobserved",
    "Verification",
    "explore",
    "verify",
    "verify_scenario",
    "walk",
]
