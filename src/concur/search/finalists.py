"""Turn screened candidates into a recommendation.

1. If the goal depends on losses, the best candidates run them briefly, until enough pass.
2. A candidate whose leader is replaced by mere noise gives way to one with a longer timeout.
3. The finalists run in full on fresh seeds, with and without each loss.
"""

import math
from collections.abc import Sequence

import msgspec

from concur.errors import BadInput
from concur.search.objective import DOWNTIMES
from concur.search.results import Effort, Trial, ranking
from concur.search.space import Deployment
from concur.search.strategies import FINALISTS, Screening
from concur.search_hints import two_digits

CONFIRMATIONS_MAX = 3
"""How often the next best candidates are tried if all finalists fail on the fresh seeds."""
PROBED_AT_ONCE, PROBED_MAX = 6, 30
TIMEOUT = "election_timeout_s"
LENGTHENINGS_MAX = 3


def confirm(screening: Screening) -> None:
    """Measure the finalists on fresh seeds: the best few, and the best with another protocol."""
    evaluator, full = screening.evaluator, screening.full
    first = max(full.seeds) + 1
    fresh = Effort(full.seconds, tuple(range(first, first + max(len(full.seeds), 4))), final=True)
    left = [t for t in ranking(evaluator.trials.values()) if t.shortfall < math.inf]
    if evaluator.survive and evaluator.objective.depends_on_losses:
        left = _probed(screening, left)
    for attempt in range(CONFIRMATIONS_MAX):
        trials = [evaluator.trials[trial.index] for trial in left]
        # A short run may have missed a requirement by chance, so the nearest misses get one try.
        trials = [t for t in trials if not t.effort.final and (t.acceptable or not attempt)]
        finalists = trials[:FINALISTS]
        if len({trial.row.protocol for trial in finalists}) == 1:
            others = (
                t for t in trials if t.acceptable and t.row.protocol != trials[0].row.protocol
            )
            finalists += [other] if (other := next(others, None)) else []
        left = [trial for trial in trials if trial not in finalists]
        indices = list(_tested_with_noise(screening, finalists))
        evaluator.lose(indices, fresh, "losses of the finalists")
        confirmed = evaluator.evaluate(indices, fresh, "finalists")
        if not confirmed or confirmed[0].acceptable:
            return


def _probed(screening: Screening, ranked: list[Trial]) -> list[Trial]:
    """Run the losses of the best candidates on one seed, and return those candidates, best first.

    The second batch has the best of each other protocol, since a protocol's settings often fail
    for the same reason.
    """
    evaluator = screening.evaluator
    brief = Effort(screening.seconds_min, screening.full.seeds[:1])
    by_downtime = evaluator.objective.metric in DOWNTIMES
    waiting = [trial for trial in ranked if trial.acceptable] or ranked[:FINALISTS]
    rank = {trial.index: place for place, trial in enumerate(waiting)}
    probed: dict[int, Trial] = {}
    batch = waiting[:PROBED_AT_ONCE]
    while batch and len(probed) < PROBED_MAX:
        waiting = [trial for trial in waiting if trial not in batch]
        steady = {i: t for i, t in _tested_with_noise(screening, batch).items() if i not in probed}
        evaluator.lose(list(steady), brief, "losses")
        for index, screened in steady.items():
            rank[index] = min(rank.get(index, len(ranked)), rank[screened.index])
            (probed[index],) = evaluator.evaluate([index], screened.effort, "losses")
        ahead = min((rank[trial.index] for trial in waiting), default=math.inf)
        passed = sum(t.acceptable and rank[index] < ahead for index, t in probed.items())
        if passed >= FINALISTS and not by_downtime:
            break
        tried = {trial.row.protocol for trial in probed.values()}
        others = {t.row.protocol: t for t in reversed(waiting) if t.row.protocol not in tried}
        batch = list(others.values())[::-1] or waiting[:PROBED_AT_ONCE]
    return sorted(
        (trial for trial in probed.values() if trial.shortfall < math.inf),
        key=lambda t: (t.shortfall, t.disturbed, t.loss if by_downtime else 0, rank[t.index]),
    )


def _tested_with_noise(screening: Screening, trials: Sequence[Trial]) -> dict[int, Trial]:
    """Run the trials' candidates with noise, and return the index of the one that stands for each.

    That is the candidate itself, unless the noise causes an election and a longer timeout does not.
    """
    evaluator, seed = screening.evaluator, screening.full.seeds[0]
    candidates, chosen = evaluator.candidates, {trial.index: trial.index for trial in trials}
    tried = {t.index: t.deployment for t in trials if t.index not in evaluator.noise}
    for lengthenings in range(LENGTHENINGS_MAX + 1):
        results = evaluator.with_noise(list(tried.values()), seed)
        for (origin, one), noise in zip(list(tried.items()), results, strict=True):
            steady = not noise.elections or noise.noisy.valid is False  # a violation must show
            if steady or not lengthenings:
                if one not in candidates:
                    evaluator.replace(origin, one)
                chosen[origin] = candidates.index(one)
                evaluator.noise[chosen[origin]] = noise
            if steady or (longer := _with_longer_timeout(one, candidates)) is None:
                del tried[origin]
            else:
                tried[origin] = longer
    tested: dict[int, Trial] = {}
    for trial in trials:
        index = chosen[trial.index]
        if index != trial.index:
            noise = evaluator.noise[trial.index]
            evaluator.trials[trial.index] = msgspec.structs.replace(trial, noise=noise)
        if not (index in evaluator.trials and evaluator.trials[index].effort.final):
            tested.setdefault(index, trial)
    return tested


def _with_longer_timeout(one: Deployment, candidates: Sequence[Deployment]) -> Deployment | None:
    """Return the same candidate with the next longer timeout of the space, or else twice its own.

    Returns None if there is none, and the user chose the timeout.
    """
    own = one.protocol.get_params()
    if not isinstance(timeout_s := own.get(TIMEOUT), tuple):
        return None
    longer = {
        theirs[TIMEOUT]: other
        for other in candidates
        if (other.family, other.regions) == (one.family, one.regions)
        and (theirs := other.protocol.get_params()) | {TIMEOUT: timeout_s} == own
        and theirs[TIMEOUT][0] > timeout_s[0]
    }
    if longer or TIMEOUT not in one.tuned:
        return longer[min(longer)] if longer else None
    protocol = one.protocol.clone().set_params(
        **{TIMEOUT: tuple(two_digits(2 * seconds) for seconds in timeout_s)}
    )
    try:
        protocol.validate(len(one.regions))
    except BadInput:
        return None
    return msgspec.structs.replace(one, protocol=protocol, rejected_timeout_s=timeout_s[0])
