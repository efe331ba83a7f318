"""The commands of `concur honu` that read or change a database, whether or not it is served."""

import base64
import os
import sys
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Annotated, Any

import typer

from concur.cli.options import Json
from concur.errors import BadInput, between, whole

EXAMPLES = """Examples:

concur honu serve data --listen 127.0.0.1:7201 --peer 127.0.0.1:7202

concur honu put data users/ann admin

concur honu get data users/ann"""

GET_EXAMPLES = """Examples:

concur honu get data users/ann

concur honu get tokyo users/ann --ticket "$(concur honu put paris users/ann admin)"

Exit status: 0 if the key has a value, 1 if not, 2 for bad input, 3 if the ticket timed out."""

PUT_EXAMPLES = """Examples:

concur honu put data users/ann admin

concur honu put data logo --file logo.png"""

DELETE_EXAMPLES = """Example:

concur honu delete data users/ann"""

HISTORY_EXAMPLES = """Example:

concur honu history data users/ann --limit 10

Exit status: 0 if the key has versions, 1 if not, 2 for bad input."""

STATUS_EXAMPLES = """Example:

concur honu status data --json

Exit status: 0, or 1 if this site's replication has failed, or 2 for bad input."""

REMOVE_EXAMPLES = """Example:

concur honu remove data 5f0c9a31d2e47b86"""

ACCEPT_EXAMPLES = """Example:

concur honu accept laptop 127.0.0.1:7201"""

REJOIN_EXAMPLES = """Example:

concur honu rejoin data"""

BACKUP_EXAMPLES = """Examples:

concur honu backup data backups/monday

concur honu get backups/monday users/ann

Exit status: 0 once the backup is on disk, 2 if it failed, 3 if the server stopped meanwhile."""

UNDECIDED = 3
SHOWN_BYTES_MAX = 60

Directory = Annotated[Path, typer.Argument(help="The database's directory.")]
Key = Annotated[str, typer.Argument(help="The key.")]
Namespace = Annotated[
    str, typer.Option(help="The key's namespace.", metavar="NAME", show_default=False)
]


def get(
    directory: Directory,
    key: Key,
    namespace: Namespace = "",
    ticket: Annotated[
        str | None, typer.Option(help="Wait for the write that printed this ticket.")
    ] = None,
    timeout: Annotated[
        float, typer.Option(help="How long to wait for the ticket.", metavar="SECONDS")
    ] = 5.0,
    json: Json = False,
) -> int:
    """Print a key's value: as escaped text on a terminal, and otherwise byte for byte."""
    from concur.cli.terminal import print_json

    between("--timeout", timeout, 0, 86_400)
    value = _run(directory, "get", key=key, namespace=namespace, ticket=ticket, timeout_s=timeout)
    if json:
        print_json({"key": key, **_json_value(value)})
    elif value is None:
        print(f"concur: key {key!r} has no value", file=sys.stderr)
    elif sys.stdout.isatty():
        print(*map(_text, value.removesuffix(b"\n").split(b"\n")), sep="\n")
    else:
        sys.stdout.buffer.write(value)
        sys.stdout.buffer.flush()
    return int(value is None)


def put(
    directory: Directory,
    key: Key,
    value: Annotated[str | None, typer.Argument(help="The value, unless --file gives it.")] = None,
    file: Annotated[
        Path | None, typer.Option(help="Read the value from this file; - is standard input.")
    ] = None,
    namespace: Namespace = "",
    json: Json = False,
) -> None:
    """Write a value, and print the write's ticket. A missing database is created."""
    if (value is None) == (file is None):
        raise BadInput("expected either a value or --file")
    data = os.fsencode(value or "") if file is None else _read_value(file)
    _print_ticket(_run(directory, "put", key=key, namespace=namespace, value=data), json)


def delete(directory: Directory, key: Key, namespace: Namespace = "", json: Json = False) -> None:
    """Delete a key, and print the write's ticket."""
    _print_ticket(_run(directory, "delete", key=key, namespace=namespace), json)


def history(
    directory: Directory,
    key: Key,
    namespace: Namespace = "",
    limit: Annotated[int | None, typer.Option(help="The most versions to show.")] = None,
    json: Json = False,
) -> int:
    """Show the versions of a key: the current ones, then the rest, newest first."""
    import msgspec

    from concur.cli.terminal import print_json
    from concur.honu import Revision

    if limit is not None:
        whole("--limit", limit, 1, 2**31)
    found = _run(directory, "history", key=key, namespace=namespace, limit=limit)
    rows, versions = [], []
    for each in msgspec.convert(found, list[Revision]):
        version = each.version
        state = "current" if each.superseded_ns is None else "lost" if each.lost else "replaced"
        value = _json_value(None if version.tombstone else each.value)
        versions.append({**msgspec.structs.asdict(version), "state": state, **value})
        shown = _text(each.value[:SHOWN_BYTES_MAX]) + "..." * (len(each.value) > SHOWN_BYTES_MAX)
        written = datetime.fromtimestamp(0, UTC) + timedelta(seconds=version.time_ns // 10**9)
        where = version.counter, version.replica, version.region or None
        rows.append(
            (*where, f"{written:%F %T}", state, "(deleted)" if version.tombstone else shown)
        )
    if json:
        print_json({"key": key, "versions": versions})
    elif rows:
        _print_table(("counter", "replica", "region", "written (UTC)", "state", "value"), rows)
    else:
        print(f"concur: key {key!r} has no versions", file=sys.stderr)
    return int(not rows)


def status(directory: Directory, json: Json = False) -> int:
    """Show a site's conflicts and its peers, with their state, lag and the bandit's estimates."""
    from concur.cli.terminal import print_json
    from concur.histories.formats import plain

    found = _run(directory, "status")
    error, peers = found["replication_error"], found["peers"]
    if json:
        print_json(found)
        return int(error is not None)
    where = f"listening at {found['address']}" if found["address"] else "not listening"
    cluster = f" of cluster {found['cluster']}" if found["cluster"] else ""
    print(plain(f"{found['name'] or directory}: replica {found['replica']}{cluster}, {where}"))
    print(
        f"changes {found['changes']:,}, conflicts {found['conflicts']:,}, "
        f"tombstones collected {found['tombstones_collected']:,}"
    )
    columns = ("address", "replica", "name", "state", "lag", "silent_s", "exchanges", "reward")
    if peers:
        titles = [column.replace("_", " ") for column in columns]
        _print_table(titles, [[peer[column] for column in columns] for peer in peers])
    for subject, problem in (*[(p["address"], p["problem"]) for p in peers], ("this site", error)):
        if problem:
            print(plain(f"concur: {subject}: {problem}"), file=sys.stderr)
    return int(error is not None)


def remove(
    directory: Directory,
    replica: Annotated[str, typer.Argument(help="The replica's id, from concur honu status.")],
) -> None:
    """Remove another replica for good, so that tombstones no longer wait for it."""
    _run(directory, "remove", key=replica)
    print(f"removed replica {replica}")


def accept(
    directory: Directory,
    address: Annotated[str, typer.Argument(help="An address that the site has as a --peer.")],
) -> None:
    """Merge with the next site that answers at a peer's address, as after its disk was replaced."""
    _run(directory, "accept", key=address)
    print(f"the next site that answers at {address} will be accepted")


def rejoin(directory: Directory) -> None:
    """Make a removed site a new member, which hands over its unreplicated writes."""
    print(f"rejoined as replica {_run(directory, 'rejoin')}")


def backup(
    directory: Directory,
    destination: Annotated[Path, typer.Argument(help="A new or empty directory for the backup.")],
    json: Json = False,
) -> None:
    """Copy a consistent state of a database, even while it is served. The copy opens as a site."""
    from concur.cli.terminal import print_json

    path = os.fsencode(destination.absolute())  # the server has another working directory
    _run(directory, "backup", value=path)
    if json:
        print_json({"backup": path.decode(errors="backslashreplace")})
    else:
        print(f"backed up to {_text(path)}")


def _run(directory: Path, operation: Any, **arguments: Any) -> Any:
    from concur.cli.honu import control

    try:
        return control.run(directory, control.Request(operation, **arguments))
    except control.Undecided as error:
        print(f"concur: {error}", file=sys.stderr)
        raise typer.Exit(UNDECIDED) from None


def _read_value(file: Path) -> bytes:
    from concur.protocols.honu.records import VALUE_BYTES_MAX

    try:
        with sys.stdin.buffer if str(file) == "-" else file.open("rb") as stream:
            data = stream.read(VALUE_BYTES_MAX + 1)
    except OSError as error:
        raise BadInput(f"--file {file}: {error.strerror}") from None
    if len(data) > VALUE_BYTES_MAX:
        raise BadInput(f"--file {file}: too large, expected at most {VALUE_BYTES_MAX >> 20} MiB")
    return data


def _text(value: bytes) -> str:
    """Return `value` as one line of text that cannot control a terminal."""
    from concur.histories.formats import plain

    return plain(value.decode(errors="backslashreplace"))


def _json_value(value: bytes | None) -> dict[str, str | None]:
    try:
        return {"value": None if value is None else value.decode()}
    except UnicodeDecodeError as error:
        return {"value_base64": base64.b64encode(error.object).decode()}


def _print_ticket(ticket: str, json: bool) -> None:
    from concur.cli.terminal import print_json

    if json:
        print_json({"ticket": ticket})
    else:
        print(ticket)


def _print_table(titles: Iterable[str], rows: Iterable[Iterable[object]]) -> None:
    """Print aligned columns, and never shorten a cell: ids must stay whole to be copied."""
    from concur.histories.formats import plain

    def text(cell: object) -> str:
        return "-" if cell is None else f"{cell:.2f}" if type(cell) is float else plain(str(cell))

    lines = [[text(cell) for cell in row] for row in (titles, *rows)]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    for line in lines:
        print("  ".join(map(str.ljust, line, widths)).rstrip())
