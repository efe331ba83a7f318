"""Fingerprints, rolling upgrades, and sending classes to the replica's process."""

import os
import subprocess
import sys
import textwrap
from importlib.util import module_from_spec, spec_from_file_location
from itertools import count

import pytest

from concur.embedded.machine import Embedded
from concur.embedded.objects.classes import code_of
from concur.embedded.objects.client import Objects
from concur.embedded.objects.execution import CodeMismatch, MissingCode
from concur.embedded.objects.shipping import dump_classes, load_classes
from concur.errors import BadInput, DefiniteError
from concur.machines import Batch
from tests.embedded.objects.harness import Replica, replay, wait

HEADER = """\
from __future__ import annotations
import dataclasses, enum, functools, threading, typing
from concur.embedded.objects.classes import command, field, query, replicated
"""
SHOP = '''
FEE = 1

class Size(enum.Enum):
    SMALL = 1

@dataclasses.dataclass
class Item:
    price: int
    size: Size = Size.SMALL

    def cost(self):
        return self.price + FEE

class SoldOut(Exception): ...

def label(name):
    return f"{name!s:>{FEE}}"

def checked(method):
    @functools.wraps(method)
    def wrapper(self, name, price):
        if price < 0:
            raise SoldOut(name)
        return method(self, name, price)
    return wrapper

@replicated
class Shop:
    items: dict[str, Item] = field(dict)
    limit: int | None = 10

    @command
    @checked
    def add(self, name: str, price: int) -> int:
        """Add an item."""
        self.items[label(name)] = Item(price)
        return self.items[label(name)].cost()

    @query
    def all(self):
        return self.items, self.limit
'''
NEXT = """
@dataclasses.dataclass
class Item:
    price: int
    stock: int = 1

@replicated(version=2, previous=OLD)
class Shop:
    items: dict[str, Item] = field(dict)
    limit: int | None = 99
    sold: int = 0

    def __upgrade__(self, old):
        self.items = {name: Item(item.price) for name, item in old.items.items()}

    @command
    def add(self, name: str, price: int) -> int:
        self.items[name] = Item(2 * price)
        return 2 * price

    @query
    def stock(self, name: str) -> tuple[int, int | None]:
        return self.items[name].stock, self.limit
"""


@pytest.fixture
def define(tmp_path, monkeypatch):
    """Return a function that imports source text as a new module, and returns its `Shop`."""
    numbers = count()

    def define(source, folder="", **names):
        path = tmp_path / folder / f"shop{next(numbers)}.py"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(HEADER + textwrap.dedent(source))
        spec = spec_from_file_location(path.stem, path)
        module = module_from_spec(spec)
        vars(module).update(names)
        monkeypatch.setitem(sys.modules, path.stem, module)
        spec.loader.exec_module(module)
        return module.Shop

    return define


def edited(source, old, new):
    assert old in source
    return source.replace(old, new)


def test_the_fingerprint_is_the_same_in_every_release_and_python_version(define):
    """Clusters store it. A change here would stop every replica that upgrades Concur."""
    assert code_of(define(SHOP)).fingerprint == "839f174ffd927005"


@pytest.mark.parametrize(
    ("old", "new", "same"),
    [
        ("= Item(price)", "= Item(  # a comment\n\n price,\n)", True),
        ('"""Add an item."""', "'Another docstring.'", True),
        ("int | None", "typing.Optional[int]", True),
        ("@replicated\nclass Shop:", "@replicated(version=1)\nclass Shop:", True),
        ("FEE = 1", "FEE = 1\nprice = 4\ndef unused(): ...", True),
        ("Item(price)", "Item(price + 1)", False),
        ("FEE = 1", "FEE = 2", False),
        ("!s:>", "!r:>", False),
        ("self.price + FEE", "self.price - FEE", False),
        ("price < 0", "price <= 0", False),
        ("SMALL = 1", "SMALL = 2", False),
        ("= 10", "= 11", False),
        ("int | None", "float | None", False),
        ("name: str", "name: bytes", False),
        ("@query", "@command", False),
    ],
)
def test_the_fingerprint_covers_behaviour_but_not_layout(define, old, new, same):
    one, other = define(SHOP), define(edited(SHOP, old, new))
    assert (code_of(one).fingerprint == code_of(other).fingerprint) is same


@pytest.mark.parametrize(
    "constant",
    ["datetime.timedelta(seconds={})", "re.compile('a{}')", "2**64 + {}", "range({})",
     "fractions.Fraction({}, 7)", "datetime.time({})", "functools.partial(max, {})",
     "collections.namedtuple('Pair', 'x y')(0, {})", "types.MappingProxyType(dict(a={}))"],
)  # fmt: skip
def test_the_fingerprint_covers_constants_that_cannot_be_stored(define, constant):
    imports = "import collections, datetime, fractions, re, types\n"
    one, same, other = (
        code_of(define(imports + edited(SHOP, "FEE = 1", f"FEE = {constant.format(n)}")))
        for n in (1, 1, 2)
    )
    assert one.fingerprint == same.fingerprint != other.fingerprint


@pytest.mark.parametrize("use", ["helpers.Shop", "function"])
def test_the_fingerprint_covers_a_module_beside_the_class(define, use):
    def fingerprint(fee):
        function = define(f"def Shop(): return {fee}")
        source = edited(SHOP, "Item(price)", f"Item({use}())")
        shop = define(source, helpers=sys.modules[function.__module__], function=function)
        return code_of(shop).fingerprint

    assert fingerprint(1) == fingerprint(1) != fingerprint(2)


def test_an_error_names_the_lines_of_the_class_that_raised_it(define):
    with pytest.raises(Exception, match="pen") as caught:
        Replica({"shop": define(SHOP)})["shop"].add("pen", -1)
    assert str(caught.value.__cause__).endswith('last\n  File "shop0.py", line 27, in wrapper')


def test_a_proxy_has_only_commands_and_queries_and_needs_no_class(define):
    source = edited(SHOP, "self.items, self.limit", "list(self.items.values())")
    cluster = Replica({"shop": define(source + "    is_open = property(lambda self: False)")})
    cluster["shop"].add("pen", 3)
    assert not hasattr(cluster["shop"], "is_open")
    assert repr(wait(Objects(cluster)["shop"].all())) == "[Item(price=3, size='SMALL')]"


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ("total: int", "Shop.total: missing"),
        ("total: int = 'x'", "Shop.total: 'x', expected int"),
        ("lock: threading.Thread = None", "Shop.lock: Thread cannot be stored"),
        ("x: list[int] | list[str] = []", "ambiguous"),
        ("x: Missing = None", "name 'Missing' is not defined"),
        ("x: list = dataclasses.field(default_factory=list)", "Shop.x: .* expected concur.field"),
        ("cache = {}", "Shop.cache: a mutable attribute"),
        ("def __init__(self): ...", "has __init__"),
        ("@command\n    async def go(self): ...", "Shop.go: expected a plain method"),
        ("@query\n    def local(self): ...", "Shop.local: a reserved name"),
    ],
)
def test_an_invalid_class_is_bad_input(define, body, message):
    with pytest.raises(BadInput, match=message):
        Embedded({"shop": define(f"@replicated\nclass Shop:\n    {body}")})


@pytest.mark.parametrize("objects", [{"shop": int}, {"shop": 1}, {"": int}, [int]])
def test_objects_must_be_replicated_classes_by_name(objects):
    with pytest.raises(BadInput):
        Embedded(objects)


def test_a_node_with_other_code_does_not_start_and_does_not_execute(define):
    shop, other = define(SHOP), define(edited(SHOP, "FEE = 1", "FEE = 2"))
    cluster = Replica({"shop": shop}, commits=False)
    cluster["shop"].add("pen", 3)
    log = list(cluster.log)
    with pytest.raises(CodeMismatch, match="node 'b' has other code for that version"):
        cluster.restart({"shop": other}, "b")
    with pytest.raises(CodeMismatch, match="node 'b' has no class for it"):
        cluster.restart({}, "b")
    with pytest.raises(CodeMismatch, match="this node has no class for it"):
        cluster["shop"].local.all()  # a local read runs outside a step, so it must not raise there
    for objects in ({"shop": other}, {}):
        with pytest.raises(MissingCode, match="object 'shop' runs version 1"):
            replay(objects, log)
    batch = Batch(Embedded())
    with pytest.raises(MissingCode):
        batch.run(batch.initial(), Batch.join(log))


def test_a_class_can_be_renamed(define):
    renamed = define(edited(SHOP, "class Shop", "class ShopV1") + "Shop = ShopV1")
    assert code_of(renamed).fingerprint == code_of(define(SHOP)).fingerprint


def test_a_pinned_fingerprint_admits_an_edit(define):
    shop = define(SHOP)
    cluster = Replica({"shop": shop})
    pin = f"@replicated(fingerprint={code_of(shop).fingerprint!r})"
    source = edited(edited(SHOP, "@replicated", pin), '"""Add an item."""', "print(name)")
    cluster.restart({"shop": define(source)})
    assert cluster["shop"].add("pen", 3) == 4


def test_a_new_object_appears_when_every_replica_has_its_class(define):
    objects = {"shop": define(SHOP)}
    cluster = Replica({}, "a")
    cluster.restart({}, "b")
    cluster.restart(objects, "a")
    with pytest.raises(CodeMismatch, match=r"does not exist yet: a announced .* all of a, b"):
        cluster["shop"].add("pen", 3)
    assert replay({}, cluster.log) == cluster.snapshot()  # b keeps running
    cluster.restart(objects, "b")
    assert cluster["shop"].add("pen", 3) == 4


def test_the_first_node_to_start_does_not_impose_its_class_on_the_majority(define):
    usual, odd = {"shop": define(SHOP)}, {"shop": define(edited(SHOP, "FEE = 1", "FEE = 2"))}
    cluster = Replica({}, None)
    for objects, name in ((odd, "a"), (usual, "b")):
        with pytest.raises(DefiniteError, match="c to announce a class for object 'shop'"):
            cluster.restart(objects, name, "abc")
    cluster.restart(usual, "c", "abc")
    assert cluster["shop"].add("pen", 3) == 4
    with pytest.raises(CodeMismatch, match="node 'a' has other code"):
        cluster.restart(odd, "a", "abc")


def test_without_a_majority_for_one_class_calls_are_refused(define):
    usual, odd = {"shop": define(SHOP)}, {"shop": define(edited(SHOP, "FEE = 1", "FEE = 2"))}
    cluster = Replica({}, "a")
    cluster.restart({}, "b")
    cluster.restart(odd, "a", "ab")
    cluster.restart(usual, "b", "ab")
    with pytest.raises(CodeMismatch, match="does not exist yet"):
        cluster["shop"].add("pen", 3)
    cluster.restart(usual, "a", "ab")
    assert cluster["shop"].add("pen", 3) == 4


def test_a_class_that_the_child_process_imports_differently_is_refused(define):
    source = edited(SHOP, "FEE = 1", "FEE = 2")
    shop = define(SHOP)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(os.path.dirname(sys.modules[shop.__module__].__file__))
        data = dump_classes({"shop": shop})
        assert load_classes(data) == {"shop": shop}
        patch.setattr(sys.modules[shop.__module__], "Shop", define(source))
        with pytest.raises(CodeMismatch, match="class Shop differs in the replica's process"):
            load_classes(data)


@pytest.mark.parametrize("commits", [True, False])
def test_a_rolling_upgrade_switches_all_replicas_at_one_point_in_the_log(define, commits):
    old = {"shop": define(SHOP)}
    new = {"shop": define(NEXT, OLD=old["shop"])}
    cluster = Replica(old, "a", commits)
    cluster.restart(old, "b")
    cluster.restart(new, "a")
    assert cluster["shop"].add("pen", 3) == 4
    with pytest.raises(AttributeError, match="no such command or query in version 1"):
        cluster["shop"].stock("pen")
    with pytest.raises(CodeMismatch, match=r"version 2 \(a: \w+, b: none\)"):
        wait(cluster.objects.upgrade("shop", 2))
    assert replay(old, cluster.log) == cluster.snapshot()

    cluster.restart(new, "b")
    wait(cluster.objects.upgrade("shop", 2))
    wait(cluster.objects.upgrade("shop", 2))
    assert cluster["shop"].add("ink", 3) == 6
    assert cluster["shop"].stock("pen") == (1, 10)
    assert replay(new, cluster.log) == cluster.snapshot()
    if commits:
        assert replay({}, cluster.log) == cluster.snapshot()
    else:
        with pytest.raises(MissingCode, match="no class for that version"):
            replay(old, cluster.log)

    cluster.restart({"shop": define(NEXT, OLD=None)})  # from a snapshot, without version 1
    assert cluster["shop"].stock("ink") == (1, 10)


def test_an_upgrade_waits_for_members_but_not_for_removed_nodes(define):
    old = {"shop": define(SHOP)}
    cluster = Replica(old, "removed")
    cluster.restart({"shop": define(edited(NEXT, "2 * price", "0"), OLD=old["shop"])}, "b")
    cluster.restart({"shop": define(NEXT, OLD=old["shop"])}, "a")
    for members in (["a", "b"], ["a", "never-started"]):
        with pytest.raises(CodeMismatch, match="not all nodes have the same code"):
            wait(cluster.objects.upgrade("shop", 2, members))
    with pytest.raises(CodeMismatch, match="is at version 1, expected 2"):
        wait(cluster.objects.upgrade("shop", 3, ["a"]))
    wait(cluster.objects.upgrade("shop", 2, ["a"]))
    assert cluster["shop"].add("ink", 3) == 6
    with pytest.raises(CodeMismatch, match="cannot go back from version 2 to 1"):
        wait(cluster.objects.upgrade("shop", 1, ["a"]))


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ("size: Size = Size.SMALL", "size: Size = Size.SMALL\n    stock: int = 1", None),
        ("    price: int\n", "    price: str\n", r"shop.items\['pen'\].price: 3, expected str"),
        ("SMALL", "TINY", "Size.SMALL, expected a member"),
        ("    limit: int | None = 10\n", "", r"lacks the fields \['limit'\]"),
    ],
)
def test_an_upgrade_keeps_all_data_or_fails(define, old, new, problem):
    shop = define(SHOP)
    cluster = Replica({"shop": shop})
    cluster["shop"].add("pen", 3)
    source = edited(edited(SHOP, old, new), "@replicated", "@replicated(version=2, previous=OLD)")
    cluster.restart({"shop": define(source, OLD=shop)})
    if problem is None:
        wait(cluster.objects.upgrade("shop", 2))
        assert cluster["shop"].all()[0]["pen"].stock == 1
    else:
        before = cluster.contents()
        with pytest.raises(TypeError, match=problem):
            wait(cluster.objects.upgrade("shop", 2))
        assert cluster.contents() == before


def test_a_subclass_adds_a_field_without_copying_the_others(define):
    shop = define(SHOP)
    cluster = Replica({"shop": shop})
    cluster["shop"].add("pen", 3)
    source = "@replicated(version=2, previous=OLD)\nclass Shop(OLD):\n    sold: int = 0"
    cluster.restart({"shop": define(source, OLD=shop)})
    items = cluster.state.objects.instances["shop"].fields["items"]
    wait(cluster.objects.upgrade("shop", 2))
    assert cluster.state.objects.instances["shop"].fields["items"] is items
    assert cluster["shop"].add("ink", 1) == 2


CHILD = """
import sys
from concur.embedded.objects.classes import code_of
from concur.embedded.objects.shipping import load_classes
from tests.embedded.objects.harness import Replica
objects = load_classes(sys.stdin.buffer.read())
shop = Replica(objects)["shop"]
print(code_of(objects["shop"]).fingerprint, shop.add("pen", 3), shop.all()[0]["pen"].size.name)
"""
START = f"""
import subprocess, sys
from concur.embedded.objects.classes import code_of
from concur.embedded.objects.shipping import dump_classes
print("started", code_of(Shop).fingerprint, flush=True)
subprocess.run([sys.executable, "-c", {CHILD!r}], input=dump_classes({{"shop": Shop}}), check=True)
"""


@pytest.mark.parametrize("home", ["script", "no source", "module", "module being imported"])
def test_a_child_process_gets_the_class_without_running_the_program_again(tmp_path, home, request):
    (tmp_path / "shop.py").write_text(HEADER + SHOP + ("" if home == "module" else START))
    (tmp_path / "main.py").write_text("from shop import Shop" + (START if home == "module" else ""))
    arguments = {
        "script": [tmp_path / "shop.py"],
        "no source": ["-c", HEADER + SHOP + START],
    }.get(home, [tmp_path / "main.py"])
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=request.config.rootpath,
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert done.returncode == 0, done.stderr
    started, parent, child, *results = done.stdout.split()
    assert (started, parent, results) == ("started", child, ["4", "SMALL"])


EDITS_A_HELPER = """
import pathlib, subprocess, sys
import concur, fees
from concur.embedded.objects.shipping import dump_classes

@concur.replicated
class Till:
    total: int = 0

    @concur.command
    def add(self, amount: int) -> None:
        self.total += amount + fees.fee()

data = dump_classes({"till": Till})
child = "import sys, concur.embedded.objects.shipping as s; s.load_classes(sys.stdin.buffer.read())"
for source in ("# harmless\\ndef fee(): return 1", "def fee(): return 200"):
    pathlib.Path(fees.__file__).write_text(source)
    print(subprocess.run([sys.executable, "-c", child], input=data).returncode)
"""


def test_a_child_process_refuses_a_copied_class_whose_helper_module_was_edited(tmp_path):
    (tmp_path / "fees.py").write_text("def fee(): return 1")
    (tmp_path / "main.py").write_text(EDITS_A_HELPER)
    command = [sys.executable, tmp_path / "main.py"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert done.stdout.split() == ["0", "1"], done.stderr
    assert "CodeMismatch: class Till differs in the replica's process" in done.stderr


@pytest.mark.parametrize(
    ("old", "new", "parts"),
    [("FEE = 1", "FEE = 2", "FEE"), ("price + FEE", "price - FEE", "cost()"),
     ("= 10", "= 9", "limit")],
)  # fmt: skip
def test_a_mismatch_names_what_differs(define, old, new, parts):
    cluster = Replica({"shop": define(SHOP)})
    cluster["shop"].add("pen", 3)
    with pytest.raises(CodeMismatch) as caught:
        cluster.restart({"shop": define(edited(SHOP, old, new))})
    assert str(caught.value).endswith(f"; 'shop' differs in {parts}")


@pytest.mark.parametrize("path", ["HERE", "HERE.parent / 'fees'", "f'sqlite:///{HERE}/db'"])
def test_nodes_in_different_folders_run_and_upgrade_an_object(define, path):
    source = f"import pathlib\nHERE = pathlib.Path(__file__).parent\nPATH = str({path})\n"
    source += edited(SHOP, '"""Add an item."""', "assert PATH")
    later = edited(source, "@replicated", "@replicated(version=2, previous=OLD)")
    cluster = Replica({"shop": define(source, "first/src")})
    for name in "ab":
        old = define(source, f"{name}/src")
        cluster.restart({"shop": define(later, f"{name}/src", OLD=old)}, name)
        assert cluster["shop"].add("pen", 3) == 4
    wait(cluster.objects.upgrade("shop", 2))
    assert cluster["shop"].add("ink", 3) == 4


STRUCTS = """
import concur, msgspec

class Size(enum.Enum):
    SMALL = 1

class Base(msgspec.Struct, kw_only=True, rename="upper"):
    size: Size = Size.SMALL
    parts: list[Base] = []

class Item(Base):
    price: typing.Annotated[int, concur.Formerly("cents")]

    def __post_init__(self):
        self.price += FEE

    def cost(self):
        return self.price
"""


def test_a_child_process_gets_the_structs_of_a_script(tmp_path, request):
    source = HEADER + "FEE = 1" + STRUCTS + SHOP[SHOP.index("class SoldOut") :] + START
    (script := tmp_path / "shop.py").write_text(source)
    output = subprocess.check_output(
        [sys.executable, script], cwd=request.config.rootpath, timeout=120
    )
    assert output.split()[3:] == [b"4", b"SMALL"]
