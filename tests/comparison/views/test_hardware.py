"""An answer says when its winner needs more than an ordinary network."""

from concur import compare

SMALL = {"replicas": 3, "seconds": 0.5, "seeds": 0, "jobs": 1}


def words(found):
    return " ".join(str(found).split())


def test_a_winner_that_needs_a_switch_is_named_with_the_best_that_does_not():
    found = compare(["mrtom", "raft"], **SMALL)
    assert (
        "mrtom needs a sequencer in the network and a programmable switch; "
        "on an ordinary network, raft reaches "
    ) in words(found)


def test_an_ordinary_winner_needs_nothing():
    assert " needs " not in words(compare(["multi-paxos", "raft"], **SMALL))
