"""Format a count with a singular or plural noun."""


def counted(number: int, one: str, many: str = "") -> str:
    """Return text such as `1 state` or `2,000 states`. Pass `many` for an irregular plural."""
    return f"{number:,} {one if number == 1 else many or one + 's'}"
