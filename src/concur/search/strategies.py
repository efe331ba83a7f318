"""Screening strategies: which candidates to simulate, and for how long.

A strategy only finds finalists, which the search then measures on fresh seeds. No decision depends
on the number of workers or on the order in which runs finish.
"""

import importlib.util
import math
from collections.abc import Callable
from typing import Any

import msgspec

from concur._internal.extras import install_extra
from concur._internal.rng import Stream
from concur.errors import BadInput
from concur.search.evaluator import Evaluator
from concur.search.results import Effort, Trial

FINALISTS = 3
FACTOR = 3
"""Successive halving keeps one in this many candidates, and runs them this many times longer."""
OPTUNA_BATCH = 4
"""Candidates that Optuna proposes before it sees their results."""


class Screening(msgspec.Struct, frozen=True):
    """The input of a strategy. Runs shorter than `seconds_min` would say too little."""

    evaluator: Evaluator
    full: Effort
    seconds_min: float
    trials: int

    @property
    def everything(self) -> range:
        return range(len(self.evaluator.candidates))


def grid(screening: Screening) -> None:
    """Measure every candidate in full."""
    screening.evaluator.evaluate(screening.everything, screening.full, "grid")


def random(screening: Screening) -> None:
    """Measure a random sample of the candidates in full."""
    stream = Stream(screening.full.seeds[0], "search")
    shuffled = sorted(screening.everything, key=lambda _: stream.below(1 << 30))
    screening.evaluator.evaluate(sorted(shuffled[: screening.trials]), screening.full, "sample")


def halving(screening: Screening) -> None:
    """Successive halving (Jamieson and Talwalkar, AISTATS 2016), with simulated time as budget.

    For a latency objective, the candidate with the best estimate stays in until the last round:
    a short run misjudges a protocol that needs time to adapt.
    """
    full, indices = screening.full, list(screening.everything)
    rounds = max(math.ceil(math.log(len(indices) / FINALISTS, FACTOR)), 1)
    last_s = full.total_s / (FACTOR + 1)
    total_s = 0.0
    for done in range(rounds):
        planned_s = last_s / FACTOR ** (rounds - 1 - done)
        total_s = min(max(planned_s, screening.seconds_min, 1.5 * total_s), full.total_s)
        seeds = full.seeds[: max(round(total_s / full.seconds), 1)]
        effort = Effort(min(total_s, full.seconds), seeds)
        ranked = screening.evaluator.evaluate(indices, effort, f"round {done + 1} of {rounds}")
        kept = ranked[: max(math.ceil(len(ranked) / FACTOR), FINALISTS)]
        if "latency" in screening.evaluator.objective.metric:
            kept += [trial for trial in ranked[len(kept) :] if trial.index == 0]
        indices = [trial.index for trial in kept if trial.row.valid is not False]


def optuna(screening: Screening) -> None:
    """Let Optuna's tree-structured Parzen estimator choose the candidates to measure in full."""
    import optuna

    candidates = screening.evaluator.candidates
    options: dict[str, dict[str, None]] = {}
    for one in candidates:
        for name, value in one.choices:
            options.setdefault(name, {})[value] = None
    spaces = {k: optuna.distributions.CategoricalDistribution(list(v)) for k, v in options.items()}
    left = list(screening.everything)

    def propose() -> int:
        """Return the untried candidate that is closest to what the sampler suggests."""
        asked = study.ask()
        protocol = asked.suggest_categorical("protocol", list(options["protocol"]))
        own = [name for name in options if name.startswith(f"{protocol}.")]
        suggested = {(name, asked.suggest_categorical(name, list(options[name]))) for name in own}
        study.tell(asked, state=optuna.trial.TrialState.FAIL)  # `record` adds what really ran
        suggested.add(("protocol", protocol))
        left.sort(
            key=lambda index: (-len(suggested.intersection(candidates[index].choices)), index)
        )
        return left.pop(0)

    def record(trial: Trial) -> None:
        chosen = dict(trial.deployment.choices)
        penalty = 1e30 * (1 + min(trial.shortfall, 1e6))
        distributions: dict[str, Any] = {name: spaces[name] for name in chosen}
        value = trial.loss if trial.acceptable else penalty
        study.add_trial(
            optuna.trial.create_trial(params=chosen, distributions=distributions, value=value)
        )

    verbosity = optuna.logging.get_verbosity()
    optuna.logging.set_verbosity(optuna.logging.ERROR)
    try:
        sampler = optuna.samplers.TPESampler(seed=screening.full.seeds[0] % 2**32)
        study = optuna.create_study(sampler=sampler)
        total = min(screening.trials, len(candidates))
        for start in range(0, total, OPTUNA_BATCH):
            batch = [propose() for _ in range(min(OPTUNA_BATCH, total - start))]
            stage = f"candidates {start + 1} to {start + len(batch)} of {total}"
            for trial in screening.evaluator.evaluate(batch, screening.full, stage):
                record(trial)
    finally:
        optuna.logging.set_verbosity(verbosity)


STRATEGIES = {strategy.__name__: strategy for strategy in (halving, grid, random, optuna)}


def strategy_named(name: str) -> Callable[[Screening], None]:
    """Return a strategy. Raises BadInput if it is unknown or its library is missing."""
    if name not in STRATEGIES:
        raise BadInput(f"strategy {name!r}: unknown, expected one of {', '.join(STRATEGIES)}")
    if name == "optuna" and importlib.util.find_spec("optuna") is None:
        raise BadInput(f"strategy optuna: optuna is not installed; run: {install_extra('optuna')}")
    return STRATEGIES[name]
