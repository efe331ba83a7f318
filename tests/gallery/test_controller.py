"""The controller on real processes."""

import pytest

from tests.gallery.helpers import run


@pytest.mark.long
def test_the_claim_holds_on_real_processes(tmp_path):
    done = run(tmp_path, "controller", "--real")
    warnings = [line for line in done.stderr.splitlines() if "is not ready yet" not in line]
    assert (done.returncode, warnings) == (0, []), done.stdout  # it warns if no replica crashed
