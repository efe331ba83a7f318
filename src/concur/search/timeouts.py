"""Change a product's timeouts, one step at a time, while they keep it from meeting a bound.

The search space holds only the defaults, so a shorter timeout never wins by a lucky latency.
Timeouts get shorter, unless the faults stall servers and a longer election timeout ends the misses.
"""

import math
from collections.abc import Iterator

from msgspec.structs import replace

from concur._internal.plural import listed
from concur.comparison.phases import FAILED_SHARE_MAX
from concur.errors import BadInput
from concur.faults.catalogue import GcPause, Pause, SlowDisk, SlowLink, SlowNode
from concur.parts.profile import Profile
from concur.parts.timeouts import ELECTION
from concur.search.defaults import context_of
from concur.search.evaluator import Evaluator
from concur.search.objective import BY_REGION, DOWNTIMES, Objective
from concur.search.results import Trial
from concur.search.space import Deployment

LIMITS_S = (8.0, 6.0, 5.0, 4.0, 3.0, 2.0, 1.5, 1.0, 0.8, 0.6, 0.5, 0.4)
"""Each step cuts the timeouts to one of these. An outage lasts as long as the longest of them."""
AFFECTED_BY_FAULTS = (*BY_REGION, "throughput", "commands", "unanswered", "rejected")
STALLS = GcPause, Pause, SlowDisk, SlowLink, SlowNode
LONGER_S = (2.0, 5.0, 10.0, 20.0)
"""The election timeouts that are tried against stalls, each on at most `STALL_SEEDS` seeds."""
STALL_SEEDS = 4


def may_shorten(evaluator: Evaluator, trial: Trial) -> bool:
    """Return whether the trial has a reason for shorter timeouts, and room for them."""
    return bool(_steps(evaluator, trial))


def adjust_timeouts(evaluator: Evaluator, index: int, seed: int) -> bool:
    """Give a candidate other timeouts if it needs them, and return whether it got any.

    That is the next step, or the last if downtime is the objective, but none at which noise causes
    an election. The caller must then measure the candidate again.
    """
    steps = _steps(evaluator, evaluator.trials[index]) if index in evaluator.trials else []
    if steps and (longer := _outlasting_stalls(evaluator, evaluator.trials[index])):
        steps = [longer]
    elif evaluator.candidates[index].lengthened:  # shorter ones bring the elections back
        return False
    for one in reversed(steps) if evaluator.objective.metric in DOWNTIMES else steps[:1]:
        (noise,) = evaluator.with_noise({index: one}, seed)
        if not noise.elections or noise.noisy.valid is False:  # a violation must show
            evaluator.replace(index, one)
            evaluator.noise[index] = noise
            evaluator.losses.pop(index, None)
            return True
    return False


def has_stalls(evaluator: Evaluator, trial: Trial) -> bool:
    """Return whether the user's faults delay a server without stopping it."""
    task = evaluator.task(trial.index, evaluator.given, trial.effort.seeds[0], False)
    return any(isinstance(fault, STALLS) for fault in task.schedule.faults)


def _outlasting_stalls(evaluator: Evaluator, trial: Trial) -> Deployment | None:
    """Return the candidate with the least longer timeout that ends its misses under the faults."""
    own = evaluator.candidates[trial.index]
    if own.shortened_for or ELECTION not in own.tuned or not has_stalls(evaluator, trial):
        return None
    effort = replace(trial.effort, seeds=trial.effort.seeds[:STALL_SEEDS])
    with evaluator.under(evaluator.given, evaluator.faults) as without_losses:
        for one in (own, *_lengthened(own)):
            without_losses.replace(trial.index, one)
            (tried,) = without_losses.evaluate([trial.index], effort, "longer timeouts")
            evaluator.adopt_violations(without_losses)
            if not tried.misses:
                return one if tried.acceptable and one is not own else None
    return None


def _lengthened(one: Deployment) -> Iterator[Deployment]:
    """Yield the candidate with each longer election timeout that its product can set."""
    profile = one.protocol
    assert isinstance(profile, Profile)
    for least_s in (s for s in LONGER_S if s > profile.election_timeout_s[0]):
        timeout_s = profile._timeout_range(profile._in_whole_ticks(least_s))
        longer = profile.clone().set_params(election_timeout_s=timeout_s)
        try:
            longer.validate(len(one.regions)).require_whole_ticks()
        except BadInput:
            continue
        yield replace(one, protocol=longer, lengthened=True)


def _steps(evaluator: Evaluator, trial: Trial) -> list[Deployment]:
    """Return the candidate with ever shorter timeouts; nothing if it has no use for them."""
    one, goal = evaluator.candidates[trial.index], evaluator.objective
    profile, can_fail = one.protocol, evaluator.survive or evaluator.has_faults
    if not (isinstance(profile, Profile) and can_fail and trial.row.valid is True):
        return []
    missed = [bound for bound in goal.requirements if bound.miss(trial.row)]
    affected = AFFECTED_BY_FAULTS if evaluator.has_faults else tuple(DOWNTIMES)
    if goal.metric in DOWNTIMES:
        reason = f"to minimize {goal.metric}"
    elif any(bound.metric not in affected for bound in missed):
        return []
    elif missed:
        reason = f"as the defaults fail {listed([str(bound) for bound in missed])}"
    elif evaluator.has_faults and fails_too_often(goal, trial):
        reason = f"as over {FAILED_SHARE_MAX:.0%} of the requests fail with the defaults"
    else:
        return []
    outage_s = min((b.bound for b in missed if b.metric in DOWNTIMES), default=math.inf)
    context, steps = context_of(one, evaluator.given), []
    for limit_s in [s for s in LIMITS_S if s < outage_s] or LIMITS_S[-1:]:
        shorter = profile._shortened(limit_s, context, one.tuned)
        if shorter != profile:
            steps.append(replace(one, protocol=shorter, shortened_for=reason))
            profile = shorter
    return steps


def fails_too_often(goal: Objective, trial: Trial) -> bool:
    """Return whether a trial breaks the limit on failed requests that holds without a bound."""
    failed, answered = trial.row.unanswered or 0.0, trial.row.commands or 0.0
    if not trial.misses or {"unanswered", "rejected"} & set(goal.metrics):
        return False
    return failed > FAILED_SHARE_MAX * (failed + answered)
