"""Interpret the cells of a table: names, numbers, durations and times."""

import re
import unicodedata


def fold(name: str) -> str:
    """Return the form in which names are compared: "São Paulo" gives "sao_paulo".

    Letter case and accents are dropped, and each run of spaces, `_` and `-` becomes one `_`.
    """
    letters = unicodedata.normalize("NFKD", name).casefold()
    bare = "".join(c for c in letters if not "\u0300" <= c <= "\u036f")
    return re.sub(r"[\s_\-\u2010-\u2015]+", "_", bare.strip())
