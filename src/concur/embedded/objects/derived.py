"""The attributes of a record that are not fields. They are not stored, but derived at each read."""

import dis
from collections.abc import Mapping
from functools import lru_cache
from itertools import pairwise
from typing import Any

from concur._codec.leaves import Unfit
from concur._codec.records import Model, RecordClass
from concur._codec.restoring import restore
from concur.embedded.objects.class_state import WATCH, contents


@lru_cache(1024)
def may_derive(record: RecordClass) -> bool:
    """Return False if reads can skip the class's hook, because it uses only the fields of `self`.

    Safety does not depend on this: `check` refuses an attribute that a read would not restore.
    """
    methods = [record.hook_name] if record.hooks else []
    for name in methods:
        code = getattr(getattr(record.cls, name, None), "__code__", None)
        if code is None or not code.co_argcount or "super" in code.co_names:
            return True
        for step, use in pairwise(dis.get_instructions(code)):
            names = step.argval if type(step.argval) is tuple else (step.argval,)
            if code.co_varnames[0] in names:
                if not use.opname.endswith(("_ATTR", "_METHOD", "_CONST")):
                    return True
                if str(use.argval) not in (*record.fields, *methods):
                    methods.append(str(use.argval))
    return False


def attributes(record: RecordClass, instance: Any) -> dict[str, Any]:
    """Return the attributes of `instance` that are not fields."""
    found = record.derived(instance)
    if type(record) is Model:
        found |= {k: x for k, x in vars(instance).items() if k not in record.fields}
    found.pop("_attrs_cached_hash", None)
    return found


def restored(record: RecordClass, values: Mapping[str, Any]) -> Any:
    """Like `restore`. What the hooks do to classes is undone, and not blamed on the command."""
    watch = WATCH.get()
    is_clean = watch and not watch.changes()
    instance = restore(record, values)
    if watch and is_clean:
        watch.changes(undo=True)
    return instance


def check(changed: Mapping[str, Any], copy: Any) -> None:
    """Raise Unfit unless `copy`, which is what a read would give, has the `changed` attributes."""
    for name, value in changed.items():
        other = getattr(copy, name, copy)
        if (value == other) is True or contents(value) == contents(other):
            continue
        is_opaque = callable(value) or type(value).__module__ == "_thread"
        if not (is_opaque and type(value) is type(other)):
            problem = Unfit("not a declared field, expected an annotation in the class")
            raise problem.inside(f".{name}")
