"""The instance that calling a replicated class gives: a cluster's code path, in this process.

Its state is stored, and each call is encoded, run on drafts and decoded. A test may also read and
assign fields. Such a field becomes a plain value, which is stored before each call and updated in
place after it.
"""

import threading
import weakref
from copy import deepcopy
from functools import lru_cache, wraps
from inspect import ismethod
from typing import Any

from concur._codec.leaves import LEAVES
from concur._codec.records import record_class
from concur.embedded.objects import derived
from concur.embedded.objects.class_state import WATCH
from concur.embedded.objects.client import encode_arguments, unpack
from concur.embedded.objects.code import Code, code_of
from concur.embedded.objects.evaluation import guarded, watch_over
from concur.embedded.objects.execution import OK, RAISED, encode_error, run_method
from concur.embedded.objects.schema import Schema
from concur.embedded.objects.shapes import ANY, Shape
from concur.embedded.objects.state import Instance, Release
from concur.values import Map

_lock = threading.RLock()  # calls run one at a time
_objects: dict[int, "_Local"] = {}  # by the `id` of the user's instance


class _Linking(Schema):
    """Follows each plain value that a test holds through its stored form and its draft, and back.

    `held` maps the `id` of each form to the plain value. `sets` keeps the order of plain sets.
    """

    held: dict[int, tuple[Any, Any]]
    sets: dict[int, tuple[Any, Any]]
    is_storing = False

    def _linked(self, source: Any, form: Any) -> Any:
        if id(source) in self.held:
            self.held[id(form)] = self.held[id(source)][0], form
        return form

    def freeze(self, value: Any, shape: Shape = ANY, depth: int = 0) -> Any:
        node, kind = super().freeze(value, shape, depth), type(value)
        if self.is_storing and kind not in LEAVES:
            if id(value) in self.sets and {*self.sets[id(value)][1].entries} == {*node.entries}:
                node = self.sets[id(value)][1]
            if kind in (list, dict, set) or record_class(value.__class__):
                self.held[id(node)] = value, node
        return self._linked(value, node)

    def open(self, node: Any, shape: Shape, depth: int) -> Any:
        return self._linked(node, super().open(node, shape, depth))


class _Showing(_Linking):
    """Makes plain values, in the objects that a test holds. Each serves one place."""

    used: set[int]

    def thaw(self, node: Any, plain: bool = True) -> Any:
        value = new = super().thaw(node, True)
        if id(node) in self.held and id(self.held[id(node)][0]) not in self.used:
            self.used.add(id(value := self.held[id(node)][0]))
            if record := record_class(value.__class__):
                for name, each in record.values(new).items():
                    record.set_field(value, name, each)
                for name in derived.attributes(record, value):
                    object.__setattr__(value, name, getattr(new, name))
                self.notes[id(value)] = self.notes[id(new)]._replace(instance=value)
            elif not _has_same_keys(value, new):
                value.clear()
                (value.extend if type(value) is list else value.update)(new)
            elif type(value) is dict:  # the test may be iterating over it
                value.update(new)
        if type(value) is set:
            self.sets[id(value)] = value, node
        return value


def _showing(code: Code, held: Any) -> _Showing:
    return _Showing.like(code.schema, extended=True, held=held, sets={}, used=set())


def _has_same_keys(old: Any, new: Any) -> bool:
    order = set if type(old) is set else list
    return bool(order(map(id, old)) == order(map(id, new)))


class _Local:
    """The stored fields of an instance, whose `attributes` are those that a test has used."""

    def __init__(self, code: Code) -> None:
        self.code, self._shown = code, _showing(code, {})
        initial = {name: getattr(code.cls, name) for name in code.fields}  # a test may patch them
        self._fields = Schema.like(code.schema).freeze_fields(initial, code.fields, 0)

    def show(self, name: str) -> Any:
        return self._shown.thaw(self._fields[name])

    def call(self, attributes: dict[str, Any], method: str, args: Any, kwargs: Any) -> Any:
        code, name = self.code, self.code.cls.__name__
        where = f"{name}.{method}()"
        arguments = encode_arguments(where, args, kwargs)
        shown = {k: code.fields[k] for k in attributes if k in code.fields}
        patched = {k: value for k, value in attributes.items() if k not in shown}
        links = {"extended": True, "held": {}, "sets": self._shown.sets, "origins": {}}
        storing = _Linking.like(code.schema, **links, notes=self._shown.notes, is_storing=True)
        self._fields |= storing.freeze_fields({k: attributes[k] for k in shown}, shown, 0)
        old = Instance(Release(name, code.version, code.fingerprint), Map(self._fields))
        schema, is_query = _Linking.like(code.schema, **links), code.methods[method].read_only
        call = code, schema, old, method, arguments, is_query, None, patched
        try:
            new, result = guarded(None if is_query else watch_over(code), where, run_method, *call)
        except Exception as error:
            return unpack((RAISED, encode_error(error, code, extended=True)), code)
        if new is not old:
            self._fields, self._shown = dict(new.fields.items()), _showing(code, schema.held)
            attributes.update({each: self.show(each) for each in shown})
        return unpack((OK, result), code, where)


def _get(instance: Any, name: str) -> Any:
    local, attributes = _objects[id(instance)], object.__getattribute__(instance, "__dict__")
    code = local.code
    if name in code.methods and name not in attributes:

        @wraps(method := object.__getattribute__(instance, name))
        def call(*args: Any, **kwargs: Any) -> Any:
            with _lock:
                return local.call(attributes, name, args, kwargs)

        return call if ismethod(method) else method  # which a test has replaced with a mock
    for field in code.fields if name == "__dict__" else code.fields.keys() & {name}:
        if field not in attributes:
            attributes[field] = local.show(field)
    return code.cls if name == "__class__" else object.__getattribute__(instance, name)


@lru_cache(256)
def _local_class(cls: Any) -> Any:
    members = {name: getattr(cls, name) for name in ("__module__", "__qualname__", "__doc__")}
    members |= {"__getattribute__": _get, "__reduce_ex__": lambda self, _: (cls, (), vars(self))}
    return type(cls)(cls.__name__, (cls,), members | {"__concur__": cls.__concur__})


def initialize(self: Any) -> None:
    """Make a new instance of a replicated class a local object, unless a command has created it."""
    code = code_of(type(self))
    if WATCH.get() and type(self) is code.cls:
        vars(self).update({name: deepcopy(getattr(self, name)) for name in code.fields})
        return
    _objects[id(self)] = _Local(code)
    weakref.finalize(self, _objects.pop, id(self)).atexit = False
    self.__class__ = _local_class(code.cls)
