"""Numbers of things, as people say them."""


def counted(number: int, one: str, many: str = "") -> str:
    """`1 state`, `2,000 states`; `many` is the plural where an s will not do."""
    return f"{number:,} {one if number == 1 else many or one + 's'}"
