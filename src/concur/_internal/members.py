"""Keep a subclass's own attribute working when a later release adds that name to its base class.

`members.toml` lists the members that each base class has gained since its first release. If a
user's subclass has such a name for something that cannot override the member, the class gets a
`SharedName`. As in a language that binds names when it compiles, Concur's code then sees the base
class's member, and all other code the subclass's. Classes without such a clash are not changed.
"""

import dis
import inspect
import sys
import warnings
from collections.abc import Collection, Iterator
from functools import cache
from pkgutil import get_data
from types import FrameType, FunctionType
from typing import Any

UNSET = inspect.Parameter.empty
_ACCESSES = "LOAD_ATTR", "LOAD_METHOD", "LOAD_SUPER_ATTR", "STORE_ATTR"
_METHODS = FunctionType, staticmethod, classmethod


class SharedName:
    """A descriptor for a subclass's `own` attribute and the `inherited` member of the same name.

    Unless the clash `is_certain`, each instance's value decides whether it is an override.
    """

    def __init__(self, name: str, own: Any, inherited: Any, is_certain: bool) -> None:
        self.name, self.own, self.inherited, self.is_certain = name, own, inherited, is_certain
        self._has_warned = False

    def __get__(self, instance: Any, owner: type) -> Any:
        own = getattr(instance, "__dict__", {}).get(self.name, UNSET)
        if own is UNSET:
            own = _bind(self.own, instance, owner)
        if not _is_named_by_concur(sys._getframe(1)):
            if own is not UNSET:
                return own
            if instance is None:  # or `dataclass` would take the inherited member as a default
                raise AttributeError(self.name)
        inherited = _bind(self.inherited, instance, owner)
        if own is UNSET:
            return inherited
        if not self.is_certain and _is_same_kind(own, inherited):
            return own
        if callable(own) == callable(inherited):  # it may be a mistake in an override
            self._warn(owner)
        return inherited

    def __set__(self, instance: Any, value: Any) -> None:
        member = self.inherited if _is_named_by_concur(sys._getframe(1)) else self.own
        if hasattr(member, "__set__"):
            member.__set__(instance, value)
        else:
            vars(instance)[self.name] = value

    def __delete__(self, instance: Any) -> None:
        del vars(instance)[self.name]

    def _warn(self, owner: type) -> None:
        if not self._has_warned:
            self._has_warned = True
            warnings.warn(
                f"{owner.__name__}.{self.name} cannot override the inherited member of that name, "
                "so Concur does not use it; rename it, or see the base class for how to override",
                stacklevel=3,
            )


def keep_own_members(
    cls: type, *, final: Collection[str] = (), overrides: Collection[str] = ()
) -> None:
    """Give the new class `cls` a `SharedName` for each clash.

    Nothing overrides the members in `final`. The names in `overrides` are known to be no clashes.
    """
    if is_built_in(cls):
        return
    of_instances = {*inspect.get_annotations(cls), *_assigned_names(cls)}
    for name, own, inherited in added_members(cls):
        if name in overrides or isinstance(own, SharedName):
            continue
        if own is UNSET and name not in of_instances:
            continue
        if inspect.ismemberdescriptor(inherited):  # a field of a struct, which has only one slot
            own = inherited if own is UNSET else own
            inherited = _struct_default(inherited.__objclass__, name)
        is_certain = name in final or clashes(own, inherited)
        if is_certain or _is_computed(own) != _is_computed(inherited) or own is UNSET:
            setattr(cls, name, SharedName(name, own, inherited, is_certain))


def added_members(cls: type) -> Iterator[tuple[str, Any, Any]]:
    """Yield each name that a base of `cls` has gained, the user's member or UNSET, and Concur's."""
    if is_built_in(cls):
        return
    table = _table()
    names = [table.get(f"{base.__module__}.{base.__name__}", "") for base in cls.__mro__]
    bodies = [(is_built_in(base), vars(base).get("body_", vars(base))) for base in cls.__mro__]
    for name in sorted(set(" ".join(names).split())):
        own = UNSET
        for built_in, body in bodies:
            if name in body and built_in:
                yield name, own, body[name]
                break
            if name in body and own is UNSET:
                own = body[name]


def clashes(own: Any, inherited: Any) -> bool:
    """Return whether the class attribute `own` certainly cannot override `inherited`."""
    if own is UNSET or _is_computed(own) or _is_computed(inherited):
        return False
    if isinstance(own, _METHODS) and isinstance(inherited, _METHODS):
        counts = _argument_counts(own), _argument_counts(inherited)
        return max(each.start for each in counts) >= min(each.stop for each in counts)
    return not _is_same_kind(
        getattr(own, "__func__", own), getattr(inherited, "__func__", inherited)
    )


def is_built_in(cls: type) -> bool:
    return cls.__module__.startswith("concur.")


@cache
def _table() -> dict[str, str]:
    import tomllib

    return tomllib.loads((get_data(__package__, "members.toml") or b"").decode())


def _is_named_by_concur(frame: FrameType) -> bool:
    """Return whether `frame` is Concur's, and evaluates `x.name`.

    Generic code, such as `get_params`, calls `getattr` instead, and means the subclass's attribute.
    """
    operation = dis.opname[frame.f_code.co_code[frame.f_lasti]]
    return frame.f_globals.get("__name__", "").startswith("concur.") and operation in _ACCESSES


def _bind(member: Any, instance: Any, owner: type) -> Any:
    return member.__get__(instance, owner) if hasattr(type(member), "__get__") else member


def _is_computed(member: Any) -> bool:
    """Return whether `member` is a property, a slot or the like, whose value needs an instance."""
    is_method = callable(member) or isinstance(member, classmethod)
    return hasattr(type(member), "__get__") and not is_method


def _is_same_kind(own: Any, inherited: Any) -> bool:
    if own is None:  # which turns off a handler or an invariant
        marks = ("triggers_", "invariant_")
        return not inspect.isroutine(inherited) or any(hasattr(inherited, x) for x in marks)
    if inherited is None:
        return True
    kinds = str, int | float, Collection
    return callable(own) == callable(inherited) and all(
        isinstance(own, kind) == isinstance(inherited, kind) for kind in kinds
    )


def _argument_counts(method: Any) -> range:
    """Return how many arguments a call of `method` may have."""
    parameters = inspect.signature(method.__get__(object(), object)).parameters.values()
    named = [p for p in parameters if p.kind not in (p.VAR_POSITIONAL, p.VAR_KEYWORD)]
    least = sum(p.default is p.empty for p in named)
    return range(least, len(named) + 1 if len(named) == len(parameters) else sys.maxsize)


def _assigned_names(cls: type) -> Iterator[str]:
    """Yield the attributes that the methods of `cls` assign, as in `self.size = 0`."""
    for method in vars(cls).values():
        if isinstance(method, FunctionType):
            steps = dis.get_instructions(method)
            yield from (step.argval for step in steps if step.opname == "STORE_ATTR")


def _struct_default(struct: Any, name: str) -> Any:
    pairs = zip(struct.__struct_fields__[::-1], struct.__struct_defaults__[::-1], strict=False)
    return dict(pairs)[name]
