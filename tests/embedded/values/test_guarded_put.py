"""The fast path of a guarded put does what its transaction does."""

import msgspec
from hypothesis import given, settings
from hypothesis import strategies as st

from concur.machines.base import Refused
from concur.machines.coordination import Put
from concur.machines.coordination.guarded import put_if_prefix
from concur.machines.coordination.machine import Coordination
from concur.machines.coordination.operations import execute

DATA = st.sampled_from([b"a", b"ab", b"b", b"bb", b"c"])
PUTS = st.builds(Put, st.sampled_from([b"k", b"l"]), DATA)


@settings(deadline=None)
@given(st.lists(PUTS | st.builds(put_if_prefix, PUTS, DATA), min_size=1, max_size=4))
def test_a_batch_has_the_results_and_the_state_of_its_transactions(commands):
    machine, results = Coordination(), []
    state, fast = machine.initial(), machine.run_all(machine.initial(), tuple(commands), 1 << 20)
    try:
        for command in commands:
            state, result = execute(state, command)
            results.append(msgspec.msgpack.encode(result))
    except Refused:
        assert fast is None
    else:
        assert (machine.snapshot(fast[0]), list(fast[1])) == (machine.snapshot(state), results)
