"""Shorten a product's timeouts, one step at a time, while they keep it from meeting a bound.

The search space holds only the defaults, so a shorter timeout never wins by a lucky latency.
"""

import math

from msgspec.structs import replace

from concur._internal.plural import listed
from concur.comparison.phases import FAILED_SHARE_MAX
from concur.parts.profile import Profile
from concur.search.defaults import context_of
from concur.search.evaluator import Evaluator
from concur.search.objective import BY_REGION, DOWNTIMES, Objective
from concur.search.results import Trial
from concur.search.space import Deployment

LIMITS_S = (8.0, 6.0, 5.0, 4.0, 3.0, 2.0, 1.5, 1.0, 0.8, 0.6, 0.5, 0.4)
"""Each step cuts the timeouts to one of these. An outage lasts as long as the longest of them."""
AFFECTED_BY_FAULTS = (*BY_REGION, "throughput", "commands", "unanswered", "rejected")


def may_shorten(evaluator: Evaluator, trial: Trial) -> bool:
    """Return whether the trial has a reason for shorter timeouts, and room for them."""
    return bool(_steps(evaluator, trial))


def shorten(evaluator: Evaluator, index: int, seed: int) -> bool:
    """Give a candidate shorter timeouts if it needs them, and return whether it got any.

    That is the next step, or the last if downtime is the objective, but none at which noise causes
    an election. The caller must then measure the candidate again.
    """
    steps = _steps(evaluator, evaluator.trials[index]) if index in evaluator.trials else []
    for one in reversed(steps) if evaluator.objective.metric in DOWNTIMES else steps[:1]:
        (noise,) = evaluator.with_noise([one], seed)
        if not noise.elections or noise.noisy.valid is False:  # a violation must show
            evaluator.replace(index, one)
            evaluator.noise[index] = noise
            evaluator.losses.pop(index, None)
            return True
    return False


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
