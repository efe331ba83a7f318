"""The values that a swarm tries for each parameter: those that it declares, or else defaults."""

from typing import Any

from msgspec.structs import replace

from concur.base import Parameter, Protocol
from concur.parts.parameters import SHARED

USUAL_TIMEOUT_S = 0.5
"""The base timeout that defaults are taken to suit, unless one is below a tenth of it."""
LONG_S = 2.0
"""A longer timer would seldom fire in a run, so it is also tried at two base timeouts."""


def parameters_to_draw(protocol: Protocol) -> dict[str, Parameter]:
    """Return all parameters, nested ones as `outer__inner`, each with test values or a reason."""
    found: dict[str, Parameter] = {}
    for name, declared in protocol.parameters.items():
        if isinstance(inner := getattr(protocol, name), Protocol) and not declared.declares_tests:
            found |= {f"{name}__{key}": each for key, each in parameters_to_draw(inner).items()}
        elif declared.declares_tests:
            found[name] = declared
        else:
            found[name] = replace(declared, **_defaults(protocol, name, declared))
    return found


def suits_any_network(protocol: Protocol) -> bool:
    """Return whether the protocol's durations are known to fit the round trips of any network."""
    durations = [each for name, each in protocol.parameters.items() if name.endswith("_s")]
    is_declared = bool(durations) and all(each.declares_tests for each in durations)
    is_local = set(protocol.tags.needs) - {"signatures", "bounded_clock"}
    return (is_declared or "election_timeout_s" in protocol.parameters) and not is_local


def _usual_s(protocol: Protocol) -> float:
    """Return the base timeout that the defaults suit. Scaling from it keeps their proportions."""
    shortest = {
        name: min(each.default) if isinstance(each.default, tuple) else each.default
        for name, each in protocol.parameters.items()
        if name.endswith("_s") and each.default and not each.test_values
    }
    fitting = min([USUAL_TIMEOUT_S, *(10 * each for each in shortest.values())])
    return float(shortest.get("election_timeout_s", fitting))


def _defaults(protocol: Protocol, name: str, declared: Parameter) -> dict[str, Any]:
    default, like = declared.default, SHARED.get(name)
    if declared.one_of or type(default) is bool:
        return {"test_values": (default, *(declared.one_of or (default, not default)))}
    if name == "deadline_s":
        return {"untested": "a request that fails after healing would count as a violation"}
    is_shared = like is not None and type(like.default) is type(default)
    if like and is_shared and (like.test_values or "election_timeout_s" in protocol.parameters):
        return {"test_values": like.test_values, "test_ratios": like.test_ratios}
    if name.endswith("_s") and default and isinstance(default, tuple):
        return {"test_ratios": (tuple(each / _usual_s(protocol) for each in default),)}
    if name.endswith("_s") and default and isinstance(default, int | float):
        return {"test_ratios": (default / _usual_s(protocol), *[2.0] * (default > LONG_S))}
    if type(default) is float:
        return {"test_values": (default, default, default / 2, default * 2 or 0.001)}
    if type(default) is int or declared.kind == int | None:
        least = max(round(declared.at_least or 0), 64 if "bytes" in name else 1)
        return {"test_values": (default, default, default, least, 2 * least, 4 * least)}
    return {"untested": "it declares no test_values, and its type suggests none"}
