"""The window of slots that the `Agreement` property keeps."""

from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from concur.effects import Decide
from concur.messages import NOOP, Command
from concur.properties import PAGE, Agreement, Broken

WINDOW = 40


@given(st.lists(st.integers(0, 4 * WINDOW), min_size=1))
def test_agreement_checks_every_slot_of_its_window_and_keeps_no_more(slots: list[int]) -> None:
    agreement = Agreement()
    state = agreement.initial()
    with patch("concur.properties.WINDOW_MAX", WINDOW):
        for slot in slots:
            state = agreement.after(state, "r1", Decide(slot, Command("c", slot, b"")))
        for slot in slots:
            if slot >= max(slots) - WINDOW:
                with pytest.raises(Broken, match=f"slot {slot}:"):
                    agreement.after(state, "r2", Decide(slot, NOOP))
    assert len(state[0]) <= WINDOW // PAGE + 2
