"""Mark the tests that `expected.txt` lists. It is a pytest plugin in the release's tree."""

import json
import re

import pytest


def pytest_collection_modifyitems(config, items):
    expected = json.loads((config.rootpath / "released.json").read_text())["expected"]
    for item in items:
        for pattern, reason in expected.items():
            if re.fullmatch(re.escape(pattern).replace(r"\*", ".*"), item.name):
                # Hypothesis would spend minutes on shrinking the expected failure.
                shrinks = hasattr(getattr(item, "obj", None), "hypothesis")
                item.add_marker(pytest.mark.xfail(reason=reason, strict=False, run=not shrinks))
