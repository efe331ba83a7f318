"""What the suite's plugins share."""

import re


def keep(config, items, is_kept):
    """Deselect the `items` for which `is_kept` is false, and return their number."""
    kept, dropped = [], []
    for item in items:
        (kept if is_kept(item) else dropped).append(item)
    config.hook.pytest_deselected(items=dropped)
    items[:] = kept
    return len(dropped)


def group_of(item):
    """Return the name of the test's xdist group, or ""."""
    return "_".join(sorted({mark.args[0] for mark in item.iter_markers("xdist_group")}))


def id_of(test):
    """Return the ID of an item or a report, without the group that xdist may have appended."""
    return re.sub(r"@[\w-]+$", "", test.nodeid)
