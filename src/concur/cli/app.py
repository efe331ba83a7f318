"""Register the commands of `concur`, and turn errors and warnings into lines on stderr."""

import io
import re
import sys
import traceback
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated, Any

import typer
from typer.core import TyperCommand, TyperGroup

from concur._internal.parallel import unwinding
from concur.cli import calibrate, check, compare, list, replay, search, simulate, verify
from concur.cli.cluster import admin, backup, bench, inspect, recover, serve, status, switch, up
from concur.cli.honu import commands as honu
from concur.cli.honu import serve as honu_serve
from concur.errors import BadInput, InputWarning

UsageError: type[Exception] = next(
    kind
    for kind in typer.BadParameter.__mro__
    if kind.__name__ == "UsageError" and issubclass(kind, Exception)
)
"""Click's UsageError, whether typer vendors click or depends on it."""

INTERNAL_ERROR = 70
"""EX_SOFTWARE. Python's own status for an exception is 1, which here means a violation."""
INTERRUPTED = 130

PLACEHOLDERS = {"int": "N", "float": "NUMBER", "path": "FILE", "file": "FILE"}
INSTEAD = {
    ("concur search", "--lose"): "use --survive region, or concur compare --lose REGION",
    ("concur compare", "--survive"): "use --lose each-region, or concur search --survive",
}
"""Advice for an option that belongs to a related command."""


class _PlainHelp:
    """Keeps Python out of --help: placeholders such as `N` for types, and no "default: None"."""

    def get_params(self, ctx: Any) -> Any:
        params = super().get_params(ctx)  # type: ignore[misc]
        for param in params:
            shown = None
            param.show_default = param.default is not None and getattr(param, "show_default", False)
            if param.param_type_name == "option" and not param.is_flag:
                kind = param.bare_type().lower() if hasattr(param, "bare_type") else ""
                shown = param.metavar or PLACEHOLDERS.get(kind, "TEXT")
            param.display_type_rich = lambda ctx, shown=shown: shown
        return params


class Command(_PlainHelp, TyperCommand):
    """A command of `concur`. Its help is wrapped at the terminal's width, not the docstring's."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.help = re.sub(r"(?<=\S)\n(?=[^\s*-])", " ", self.help or "")


class Group(_PlainHelp, TyperGroup):
    """A group of commands."""


class Commands(Group):
    """The top-level group. It reports bad input as one line on stderr and exit status 2."""

    def list_commands(self, ctx: Any) -> "Any":
        return self.commands.keys()  # in the order of this file

    def invoke(self, ctx: Any) -> Any:
        try:
            return super().invoke(ctx)
        except (KeyboardInterrupt, typer.Abort):
            print("concur: stopped", file=sys.stderr)
            return INTERRUPTED

    def main(self, *args: Any, **extra: Any) -> Any:
        try:
            with _notes():
                status = super().main(*args, **extra | {"standalone_mode": False})
        except UsageError as error:
            status = _fail(_usage(error))
        except BadInput as error:
            status = _fail(_one_line(str(error)))
        if extra.get("standalone_mode", True):
            sys.exit(status or 0)
        return status


@contextmanager
def _notes() -> Iterator[None]:
    """Print each distinct `InputWarning` as one line on stderr."""
    seen: set[str] = set()
    with warnings.catch_warnings():
        show_other = warnings.showwarning

        def show(message: Warning | str, category: type[Warning], *rest: Any, **more: Any) -> None:
            if category is not InputWarning:
                show_other(message, category, *rest, **more)
            elif str(message) not in seen:
                seen.add(str(message))
                print(f"concur: note: {_one_line(str(message))}", file=sys.stderr)

        warnings.showwarning = show
        warnings.simplefilter("always", InputWarning)
        yield


app = typer.Typer(
    cls=Commands,
    name="concur",
    rich_markup_mode="rich",
    add_completion=False,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
    epilog="concur compare --network wan-5 --faults leader-crash --html report.html",
)


def _version(wanted: bool) -> None:
    if wanted:
        from importlib.metadata import version

        from concur.compiled import IN_USE

        print(f"concur {version('concur-consensus')} ({'compiled' if IN_USE else 'pure Python'})")
        raise typer.Exit


@app.callback(invoke_without_command=True)
def concur(
    context: typer.Context,
    version: Annotated[
        bool,
        typer.Option("--version", callback=_version, is_eager=True, help="Print the version."),
    ] = False,
) -> None:
    """Consensus protocols behind one small API: simulate, compare, verify, check, run."""
    if context.invoked_subcommand is None:
        print(context.get_help())


app.command("list", cls=Command, epilog=list.EXAMPLES)(list.list_protocols)
app.command("compare", cls=Command, epilog=compare.EXAMPLES)(compare.compare)
app.command("search", cls=Command, epilog=search.EXAMPLES)(search.search)
app.command("calibrate", cls=Command, epilog=calibrate.EXAMPLES)(calibrate.calibrate)
app.command("simulate", cls=Command, epilog=simulate.EXAMPLES)(simulate.simulate)
app.command("replay", cls=Command, epilog=replay.EXAMPLES)(replay.replay)
app.command("verify", cls=Command, epilog=verify.EXAMPLES)(verify.verify)
app.command("check", cls=Command, epilog=check.EXAMPLES)(check.check)
app.command("up", cls=Command, epilog=up.EXAMPLES)(up.up)
app.command("serve", cls=Command, epilog=serve.EXAMPLES)(serve.serve)
app.command("status", cls=Command, epilog=status.EXAMPLES)(status.status)
app.command("restore", cls=Command, epilog=backup.RESTORE_EXAMPLES)(backup.restore)
app.command("recover", cls=Command, epilog=recover.EXAMPLES)(recover.recover)
app.command("inspect", cls=Command, epilog=inspect.EXAMPLES)(inspect.inspect)
app.command("bench", cls=Command, epilog=bench.EXAMPLES)(bench.bench)

admins = typer.Typer(
    cls=Group,
    help="Send admin commands to a running cluster.",
    epilog=admin.EXAMPLES,
    callback=admin.show_help,
    invoke_without_command=True,
    rich_markup_mode="rich",
    context_settings={"help_option_names": ["-h", "--help"]},
)
admins.command("add", cls=Command, epilog=admin.ADD_EXAMPLES)(admin.add)
admins.command("move", cls=Command, epilog=admin.MOVE_EXAMPLES)(admin.move)
admins.command("remove", cls=Command, epilog=admin.REMOVE_EXAMPLES)(admin.remove)
admins.command("leader", cls=Command, epilog=admin.LEADER_EXAMPLES)(admin.leader)
admins.command("members", cls=Command, epilog=admin.MEMBERS_EXAMPLES)(admin.members)
admins.command("switch", cls=Command, epilog=switch.EXAMPLES)(switch.switch)
admins.command("snapshot", cls=Command, epilog=admin.SNAPSHOT_EXAMPLES)(admin.snapshot)
admins.command("backup", cls=Command, epilog=backup.BACKUP_EXAMPLES)(backup.backup)
app.add_typer(admins, name="admin")

honus = typer.Typer(
    cls=Group,
    help="Run and use Honu, a versioned key-value store that replicates without consensus.",
    epilog=honu.EXAMPLES,
    callback=admin.show_help,
    invoke_without_command=True,
    rich_markup_mode="rich",
    context_settings={"help_option_names": ["-h", "--help"]},
)
honus.command("serve", cls=Command, epilog=honu_serve.EXAMPLES)(honu_serve.serve)
honus.command("get", cls=Command, epilog=honu.GET_EXAMPLES)(honu.get)
honus.command("put", cls=Command, epilog=honu.PUT_EXAMPLES)(honu.put)
honus.command("delete", cls=Command, epilog=honu.DELETE_EXAMPLES)(honu.delete)
honus.command("history", cls=Command, epilog=honu.HISTORY_EXAMPLES)(honu.history)
honus.command("status", cls=Command, epilog=honu.STATUS_EXAMPLES)(honu.status)
honus.command("accept", cls=Command, epilog=honu.ACCEPT_EXAMPLES)(honu.accept)
honus.command("rejoin", cls=Command, epilog=honu.REJOIN_EXAMPLES)(honu.rejoin)
honus.command("backup", cls=Command, epilog=honu.BACKUP_EXAMPLES)(honu.backup)
honus.command("remove", cls=Command, epilog=honu.REMOVE_EXAMPLES)(honu.remove)
app.add_typer(honus, name="honu")


def main() -> None:
    """Run the command line and exit with its status.

    A terminating signal unwinds the stack, so that clean-up code runs. The current directory is
    searched for `package.module:Class`, as with `python -m`.
    """
    from concur.cli.terminal import TRANSLITERATE

    if "" not in sys.path:
        sys.path.insert(0, "")
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors=TRANSLITERATE)
    try:
        with unwinding():
            app(prog_name="concur")
    except OSError as error:
        if isinstance(error, BrokenPipeError):
            raise
        sys.stdout = None  # its buffer would fail to flush again at exit
        where = f" {error.filename}" if error.filename else ""
        sys.exit(_fail(f"cannot write{where}: {error.strerror}"))
    except Exception:
        traceback.print_exc()
        _fail("internal error; please report it with the command and the traceback above")
        sys.exit(INTERNAL_ERROR)
    finally:
        _flush()


def _flush() -> None:
    """Flush stdout, without a traceback if the reader (such as `head`) has closed the pipe."""
    try:
        if sys.stdout is not None:
            sys.stdout.flush()
    except BrokenPipeError:
        sys.stdout = None


def _fail(line: str) -> int:
    try:
        print(f"concur: {line}", file=sys.stderr)
    except OSError:  # for example a full disk; the exit status must still be set
        sys.stderr = None
    return 2


def _one_line(text: str) -> str:
    return "".join(c if c.isprintable() else "?" for c in " ".join(text.split()))


def _usage(error: Any) -> str:
    text = " ".join(error.format_message().split())
    path = error.ctx.command_path if error.ctx is not None else "concur"
    if instead := INSTEAD.get((path, getattr(error, "option_name", ""))):
        return f"{path} has no {error.option_name}; {instead}"
    return f"{text.rstrip('.')}; see {path} --help"
