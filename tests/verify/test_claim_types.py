"""`live` refuses arguments of the wrong type before it explores the model."""

import pytest

from concur.errors import BadInput
from concur.verify import Eventually, live, weakly_fair


@pytest.mark.parametrize("claim", [bool, Eventually, Eventually(Eventually(bool))])
def test_a_wrong_claim_is_refused(claim):
    with pytest.raises(BadInput, match="claim: "):
        live(None, claim)


@pytest.mark.parametrize("fairness", ["*", ["*"], [weakly_fair("*")], *weakly_fair("*"), None])
def test_wrong_fairness_is_refused(fairness):
    with pytest.raises(BadInput, match="fairness: "):
        live(None, Eventually(bool), fairness)
