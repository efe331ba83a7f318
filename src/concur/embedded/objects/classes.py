"""The decorators that declare a replicated class, and `Code`, the checked form of such a class."""

import dataclasses
import hashlib
import inspect
import typing
from collections.abc import Callable, Mapping
from contextlib import suppress
from copy import deepcopy
from enum import Enum
from typing import Any, ClassVar, NamedTuple, TypeVar, overload

from concur.embedded.objects.fingerprint import Description
from concur.embedded.objects.schema import Schema
from concur.embedded.objects.shapes import Shape, Unfit, shape_of
from concur.embedded.objects.stored import Member, encode
from concur.errors import BadInput, whole

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])

NAME_LENGTH_MAX = 256
"""The most characters in the name of an object, a method or a replica."""

_RESERVED = ("local", "with_timeout")


def command(method: F) -> F:
    """Mark a method of a `replicated` class that may change the object.

    One node runs the method, and the cluster stores what it has changed, so it may read clocks and
    draw random numbers. A call takes effect once, but may run more often: keep other side effects
    out of it. If it raises, the object is unchanged and the caller gets the exception.
    """
    method.__concur_read_only__ = False  # type: ignore[attr-defined]
    return method


def query(method: F) -> F:
    """Mark a method of a `replicated` class that only reads the object.

    One replica runs it, and the result is linearizable. A query that changes the object fails.
    """
    method.__concur_read_only__ = True  # type: ignore[attr-defined]
    return method


def field(factory: Callable[[], T]) -> T:
    """Declare a field of a `replicated` class whose initial value is `factory()`.

    Examples
    --------
    >>> @replicated
    ... class Inbox:
    ...     messages: list[str] = field(list)
    >>> Inbox().messages
    []
    """
    if not callable(factory):
        raise BadInput(f"field({factory!r}): expected a function such as dict, or a plain default")
    return factory()


@overload
def replicated(cls: type[T], /) -> type[T]: ...
@overload
def replicated(
    *, version: int = 1, previous: type | None = None, fingerprint: str | None = None
) -> Callable[[type[T]], type[T]]: ...
def replicated(
    cls: type[T] | None = None,
    /,
    *,
    version: int = 1,
    previous: type | None = None,
    fingerprint: str | None = None,
) -> Any:
    """Declare a class whose instance a cluster replicates, as in `objects={"bank": Bank}`.

    Annotated attributes are the state, and each needs an initial value. Methods marked `command` or
    `query` can be called through a node. Calling the class gives an ordinary local instance, which
    is useful in unit tests.

    Parameters
    ----------
    version : int, default 1
        The version of the code. Changing a class that a cluster has run needs a new version.
    previous : class, optional
        The unchanged class of the version before, which the node runs until `node.upgrade`.
    fingerprint : str, optional
        Use this fingerprint instead of computing one from the code. It admits an edit, such as
        a fix, without a new version. Calls that were acknowledged keep their effects.

    Raises
    ------
    BadInput
        If the class defines `__init__`, or `previous` is not the version before. Fields and methods
        are checked when the class is given to a node.

    Examples
    --------
    >>> @replicated
    ... class Bank:
    ...     balances: dict[str, int] = field(dict)
    ...
    ...     @command
    ...     def deposit(self, owner: str, amount: int) -> int:
    ...         self.balances[owner] = self.balances.get(owner, 0) + amount
    ...         return self.balances[owner]
    >>> Bank().deposit("ann", 5)
    5
    """

    def declare(cls: Any) -> Any:
        where = f"class {cls.__name__}"
        whole(f"{where}: version", version, 1, 1 << 31)
        if cls.__init__ not in (object.__init__, _initialize) or hasattr(cls, "__slots__"):
            raise BadInput(
                f"{where}: has __init__ or __slots__, expected a plain class with annotated "
                "fields, such as `total: int = 0`"
            )
        if previous is not None and _declaration(previous).version != version - 1:
            raise BadInput(
                f"{where}: version {version}, expected {_declaration(previous).version + 1}, the "
                f"one after {previous.__name__}"
            )
        if fingerprint is not None and not (isinstance(fingerprint, str) and fingerprint.isalnum()):
            raise BadInput(f"{where}: fingerprint {fingerprint!r}, expected letters and digits")
        cls.__concur__ = _Declaration(version, previous, fingerprint)
        cls.__init__ = _initialize
        return cls

    return declare if cls is None else declare(cls)


def _initialize(self: Any) -> None:
    for name in code_of(type(self)).fields:
        setattr(self, name, deepcopy(getattr(self, name)))


class Method(NamedTuple):
    """A command or query: its signature without `self`, and the shape of each parameter."""

    read_only: bool
    signature: inspect.Signature
    shapes: dict[str, Shape]


class Code:
    """One version of a replicated class, with resolved annotations and its fingerprint.

    Raises Unfit for an invalid field or method.
    """

    def __init__(self, cls: type, version: int, fingerprint: str | None) -> None:
        self.cls, self.version = cls, version
        description = Description(cls)
        description.add("class", cls)
        named: list[type] = []
        self.fields = _field_shapes(cls, named)
        self.methods: dict[str, Method] = {}
        for name in dir(cls):
            member = inspect.getattr_static(cls, name)
            if hasattr(getattr(member, "__func__", member), "__concur_read_only__"):
                self.methods[name] = _method(name, member, named)
            elif isinstance(member, dataclasses.Field):
                problem = "a dataclasses.field(), expected concur.field(), as in concur.field(list)"
                raise Unfit(problem).inside(f".{name}")
            elif isinstance(member, list | dict | set) and not (
                name in self.fields or name.isupper() or name.endswith("_")
            ):
                problem = "a mutable attribute, expected an annotated field or a CONSTANT"
                raise Unfit(problem).inside(f".{name}")
        self.schema = Schema()
        for kind in named:
            self._register(kind, description)
        for kind in description.named:  # these may be helpers that are never stored
            with suppress(Unfit):
                self._register(kind, description)
        initial = {name: getattr(cls, name) for name in self.fields if hasattr(cls, name)}
        self.defaults = self.schema.freeze_fields(initial, self.fields, 0)
        self.errors = description.errors
        shapes = [self.fields, *[method.shapes for method in self.methods.values()]]
        shapes += [self.schema.fields[name] for name in sorted(self.schema.fields)]
        lines = [f"{name}: {shape.text}" for group in shapes for name, shape in group.items()]
        lines += [f"{name} {method.read_only}" for name, method in self.methods.items()]
        text = "\n".join([*description.lines, *lines, encode(tuple(self.defaults.values())).hex()])
        self.fingerprint = fingerprint or hashlib.sha256(text.encode()).hexdigest()[:16]
        self._packages = description.covered
        self._imported = None if fingerprint else self._describe_imported()

    def is_current(self) -> bool:
        """Return whether the helpers and constants in this process are those of `fingerprint`.

        A copy of a class brings its `Code` along, but imports the modules that it uses again.
        """
        return self._imported is None or self._imported == self._describe_imported()

    def _describe_imported(self) -> list[str]:
        description = Description(self.cls, self._packages)
        description.add("classes", [self.cls, *self.schema.classes.values()])
        return description.lines

    def _register(self, kind: type, description: Description) -> None:
        """Add a dataclass or an enum to the schema, with the classes that its fields use."""
        name = kind.__name__
        if name in self.schema.classes:
            if self.schema.classes[name] is not kind:
                raise Unfit(f"uses two classes called {name}, expected unique names")
            return
        nested: list[type] = []
        if dataclasses.is_dataclass(kind):
            self.schema.fields[name] = _field_shapes(kind, nested)
        self.schema.classes[name] = kind
        if _equals_its_value(kind):
            for member in dict.fromkeys(kind.__members__.values()):  # type: ignore[attr-defined]
                forms = self.schema.forms.setdefault(member.value, [member.value])
                forms.append(Member(name, member.name))
                self.schema.forms[forms[-1]] = forms
        elif _has_own_equality(kind):
            self.schema.own_equality.add(name)
        description.add(name, kind)
        for each in nested:
            self._register(each, description)


def _equals_its_value(kind: Any) -> bool:
    """Return whether `kind` is an enum such as a `StrEnum`, whose members equal their values."""
    return issubclass(kind, Enum) and any(
        kind.__eq__ is base.__eq__
        and kind.__hash__ is base.__hash__
        and all(type(each.value) is base and each == each.value for each in kind)
        for base in (str, int, float, bytes)
    )


def _has_own_equality(kind: Any) -> bool:
    """Return whether `kind` can be a key, and does not compare by its name or by all its fields."""
    if kind.__hash__ is None or not dataclasses.is_dataclass(kind):
        return kind.__hash__ is not None and kind.__eq__ is not object.__eq__
    code = getattr(vars(kind).get("__eq__"), "__code__", None)
    is_generated = code is not None and code.co_filename == "<string>"
    return not (is_generated and all(each.compare for each in dataclasses.fields(kind)))


@dataclasses.dataclass
class _Declaration:
    """The arguments of `replicated`. `code` is built on first use, when all names are defined."""

    version: int
    previous: type | None
    fingerprint: str | None
    code: Code | None = None


def _declaration(cls: Any) -> _Declaration:
    if not isinstance(cls, type) or "__concur__" not in vars(cls):
        raise BadInput(f"{cls!r}: expected a class that is decorated with @concur.replicated")
    declaration: _Declaration = vars(cls)["__concur__"]
    return declaration


def code_of(cls: type) -> Code:
    """Return the checked form of a replicated class. Raises BadInput if the class is invalid."""
    declaration = _declaration(cls)
    if declaration.code is None:
        try:
            declaration.code = Code(cls, declaration.version, declaration.fingerprint)
        except Unfit as error:
            raise BadInput(f"class {error.inside(cls.__name__)}") from None
    return declaration.code


def versions_of(objects: Mapping[str, type] | None) -> dict[str, dict[int, Code]]:
    """Return each object's code by version, newest first. Raises BadInput for an invalid class."""
    if not isinstance(objects, Mapping | None):
        raise BadInput(f"objects: {objects!r}, expected a dict such as {{'bank': Bank}}")
    found: dict[str, dict[int, Code]] = {}
    for name, newest in (objects or {}).items():
        if not isinstance(name, str) or not 0 < len(name) <= NAME_LENGTH_MAX:
            raise BadInput(f"objects: name {name!r}, expected 1 to {NAME_LENGTH_MAX} characters")
        code: Code | None = code_of(newest)
        while code is not None:
            found.setdefault(name, {})[code.version] = code
            previous = _declaration(code.cls).previous
            code = None if previous is None else code_of(previous)
    return found


def _hints(owner: Any) -> dict[str, Any]:
    try:
        return typing.get_type_hints(owner)
    except NameError as error:
        raise Unfit(f"{error}, expected annotations that name module-level types") from None


def _field_shapes(cls: type, named: list[type]) -> dict[str, Shape]:
    hints = _hints(cls)
    if dataclasses.is_dataclass(cls):
        hints = {each.name: hints[each.name] for each in dataclasses.fields(cls)}
    shapes = {}
    for name, hint in hints.items():
        if (typing.get_origin(hint) or hint) not in (ClassVar, typing.Final):
            try:
                shapes[name] = shape_of(hint, named)
            except Unfit as error:
                owner = f" uses {cls.__name__}" if dataclasses.is_dataclass(cls) else ""
                raise error.inside(f"{owner}.{name}") from None
    return shapes


def _method(name: str, function: Any, named: list[type]) -> Method:
    try:
        inner = inspect.unwrap(function)
        suspends = inspect.CO_COROUTINE | inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
        if not inspect.isfunction(function) or inner.__code__.co_flags & suspends:
            raise Unfit("expected a plain method: not async, static, or a generator")
        if name.startswith("_") or name in _RESERVED:
            raise Unfit(f"a reserved name, expected none of _..., {', '.join(_RESERVED)}")
        hints = _hints(function)
        parameters = list(inspect.signature(function).parameters.values())[1:]
        shapes = {}
        for parameter in parameters:
            hint: Any = hints.get(parameter.name, Any)
            if parameter.kind is parameter.VAR_POSITIONAL:
                hint = tuple[hint, ...]
            elif parameter.kind is parameter.VAR_KEYWORD:
                hint = dict[str, hint]
            shapes[parameter.name] = shape_of(hint, named)
        shape_of(hints.get("return"), named)
    except Unfit as error:
        raise error.inside(f".{name}") from None
    read_only: bool = function.__concur_read_only__  # type: ignore[attr-defined]
    return Method(read_only, inspect.Signature(parameters), shapes)
