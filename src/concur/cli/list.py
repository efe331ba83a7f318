"""`concur list`: the protocols, and the parameters of each."""

from typing import TYPE_CHECKING, Annotated, Any

import typer

from concur.cli.options import Json, plain_parameters

if TYPE_CHECKING:
    from concur.base import Protocol

EXAMPLES = """Examples:

concur list

concur list raft"""


def list_protocols(
    names: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="PROTOCOL",
            help="Show these protocols with the default and the meaning of each parameter.",
            show_default=False,
        ),
    ] = None,
    json: Json = False,
) -> int:
    """List the protocols, or explain the parameters of one."""
    from concur.cli.terminal import print_json
    from concur.protocols import all_protocols, as_protocol, exhibits

    found = [as_protocol(name) for name in names or (*all_protocols(), *exhibits())]
    if json:
        print_json({"protocols": [_as_json(protocol) for protocol in found]})
    else:
        for protocol in found:
            _print(protocol, explain=bool(names))
    return 0


def _as_json(protocol: "Protocol") -> dict[str, Any]:
    import msgspec

    return {
        "name": protocol.label,
        "summary": protocol.summary,
        "paper": protocol.paper,
        "roles": [
            {"name": role.name, "count": role.count, "place": role.place, "links": role.links}
            for role in protocol.roles()
        ],
        "tags": msgspec.to_builtins(protocol.tags),
        "serves": protocol.serves,
        "parameters": plain_parameters(protocol),
    }


def _print(protocol: "Protocol", *, explain: bool) -> None:
    import msgspec
    from rich.padding import Padding

    from concur._internal.card import traits
    from concur.cli.terminal import out

    console, parameters = out(), type(protocol).parameters

    def indented(text: str, by: int, style: str = "") -> None:
        console.print(Padding(text, (0, 0, 0, by), expand=False), style=style)

    console.print(protocol.label, style="bold")
    for line in filter(None, (protocol.summary, protocol.paper, "; ".join(traits(protocol.tags)))):
        indented(line, 2)
    if served := protocol.serves:
        machines = (f"{name} ({', '.join(kinds)})" for name, kinds in served.items())
        indented(f"serves only: {', '.join(machines)}", 2)
    if explain and (stalls := protocol.stalled_by(3)):
        indented(f"stalled by a lasting fault of one replica: {', '.join(stalls)}", 2)
    if not explain or not parameters:
        indented("parameters: " + (", ".join(parameters) or "none"), 2)
        console.print()
        return
    console.print()
    for name, declared in parameters.items():
        value = getattr(protocol, name)
        typed = value if isinstance(value, str) else msgspec.json.encode(value, enc_hook=repr)
        indented(f"{name}={typed if isinstance(typed, str) else typed.decode()}", 2, "bold")
        if declared.doc:
            indented(declared.doc, 6)
        indented(f"accepts {declared.describe()}", 6, "dim")
    console.print()
    example = f"{protocol.label}:{next(iter(parameters))}=VALUE"
    indented(f"To set one: concur compare {example}", 2)
    console.print()
