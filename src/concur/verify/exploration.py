"""The result of a state-space search: verdict, counts and traces."""

import builtins
from collections.abc import Mapping
from typing import Any, Literal, NamedTuple

import msgspec

from concur.errors import ConcurError
from concur.verify.budget import StoppedBy

Strategy = Literal["breadth-first", "depth-first", "deepening", "walks", "priorities"]


class Moment(NamedTuple):
    """One step of a trace.

    Attributes
    ----------
    label : str
        The transition that led to `state`; "" for the initial state.
    state : object
        The state of the model.
    """

    label: str
    state: Any


Trace = tuple[Moment, ...]


class Inconsistent(ConcurError):
    """The methods of a model contradict each other, so a trace cannot be reconstructed."""


class Exploration(msgspec.Struct, frozen=True, kw_only=True):
    """The result of `explore` or `walk`, complete or partial.

    Attributes
    ----------
    model : str
        The name of the model.
    strategy : str
        The search strategy.
    symmetry : bool
        Whether symmetric states were counted once.
    unique_states : int
        The number of distinct states visited.
    transitions : int
        The number of states generated, including initial states and repeats.
    depth : int
        The number of steps to the farthest state visited: along shortest paths for "breadth-first"
        and "deepening", and along the paths taken otherwise.
    exhausted : bool
        Whether every reachable state was visited.
    verdict : {"holds", "violated", "unknown"}
        "holds" requires that the search was exhaustive, no state violated an invariant and every
        property in `Model.sometimes` was satisfied.
    property, reason : str
        The name of the violated property, and an explanation.
    trace : tuple of Moment
        A path from an initial state to the violation.
    examples : mapping of str to tuple of Moment
        A witness trace for each satisfied property in `Model.sometimes`.
    seconds : float
        The wall time of the search.
    stopped_by : str
        The limit or event that ended the search early, or "".
    missed_below : float
        An upper bound on the probability that a fingerprint collision hid a state; 0 if no
        fingerprints were used.
    covered : str
        One sentence that states exactly what was searched.
    reductions : tuple of str
        The reductions that were applied.
    """

    model: str
    strategy: Strategy
    symmetry: bool
    unique_states: int
    transitions: int
    depth: int
    exhausted: bool
    verdict: Literal["holds", "violated", "unknown"]
    property: str = ""
    reason: str = ""
    trace: Trace = ()
    examples: Mapping[str, Trace] = {}
    seconds: float
    stopped_by: StoppedBy = ""
    missed_below: float = 0.0
    covered: str
    reductions: tuple[str, ...] = ()

    @builtins.property
    def states_per_second(self) -> float:
        return self.unique_states / self.seconds if self.seconds else 0.0
