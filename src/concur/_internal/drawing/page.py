"""The shell of every HTML page that Concur writes."""

from html import escape

import concur
from concur._internal.drawing.palette import style_of


def html_page(title: str, body: str, *, style: str = "", note: str = "", script: str = "") -> str:
    """Return a self-contained page around the markup `body`. It is also well-formed XML.

    `style` extends the common style sheet, and `note` the footer.
    """
    script = script and f"<script>\n{script}</script>\n"
    return (
        '<!DOCTYPE html>\n<html lang="en">\n<head>\n<meta charset="utf-8"/>\n'
        '<meta name="viewport" content="width=device-width, initial-scale=1"/>\n'
        f"<title>{escape(title)}</title>\n<style>\n{style_of('report.css')}{style}</style>\n"
        f"</head>\n<body>\n{body}\n<footer>Written by Concur {escape(concur.__version__)}."
        f"{note and ' '}{note}</footer>\n{script}</body>\n</html>\n"
    )


def titled_page(title: str, sections: str, style: str = "") -> str:
    """Return a page with the markup `sections` below the heading `title`."""
    body = f"<header><h1>{escape(title)}</h1></header>\n<main>\n{sections}</main>"
    return html_page(title, body, style=style)
