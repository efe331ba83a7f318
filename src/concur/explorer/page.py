"""Assemble the explorer's page from its static files and the data of a run."""

from base64 import b64encode
from hashlib import sha256
from html import escape
from importlib.resources import files
from typing import Any

import msgspec

from concur._internal.drawing.palette import style_of

SCRIPTS = ("dom.js", "store.js", "cluster.js", "diagram.js", "panels.js", "player.js")


def _static(name: str) -> str:
    return (files("concur.explorer") / "static" / name).read_text("utf-8")


def html(data: dict[str, Any]) -> str:
    """Return the page for `data`. With "windows" in that it plays them, and needs no server."""
    script = '"use strict";\n' + "".join(map(_static, SCRIPTS))
    digest = b64encode(sha256(script.encode()).digest()).decode()
    policy = (
        f"default-src 'none'; script-src 'sha256-{digest}'; style-src 'unsafe-inline'; "
        "connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'"
    )
    text = msgspec.json.encode(data).decode().replace("<", "\\u003c")
    return (
        '<!DOCTYPE html>\n<html lang="en">\n<head>\n<meta charset="utf-8">\n'
        f'<meta http-equiv="Content-Security-Policy" content="{policy}">\n'
        '<meta name="viewport" content="width=device-width, initial-scale=1">\n'
        f'<link rel="icon" href="data:,">\n<title>{escape(data["title"])}</title>\n'
        f"<style>\n{style_of()}{_static('explorer.css')}</style>\n</head>\n<body>\n"
        f'{_static("body.html")}<script id="data" type="application/json">{text}</script>\n'
        f"<script>{script}</script>\n</body>\n</html>\n"
    )
