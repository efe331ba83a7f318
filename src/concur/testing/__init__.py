"""Tools for testing any protocol: conformance checks, transcripts, random walks and mutants.

    from concur.testing import check_protocol
    check_protocol(MyProtocol)

* `check_protocol` and `parametrize_with_checks` test that a protocol follows the node contract.
* `run_transcript` and the pytest plugin `concur.testing.plugin` replay golden transcripts.
* `Cluster` steps nodes by hand, `Walk` steps them at random, and `Reach` counts the handlers run.
* `Mutant`, `hunt`, `killed_by` and `concur.testing.unsafe` are for mutation testing.
* `concur.testing.strategies` has strategies for Hypothesis.

docs/guides/testing.md has an example of each.
"""

from concur.stepping.cluster import Cluster, Violated
from concur.stepping.reach import Handler, Reach
from concur.stepping.transcripts import run_transcript
from concur.testing.check import (
    CHECKS,
    CheckSkipped,
    Report,
    check_protocol,
    killed_by,
    parametrize_with_checks,
)
from concur.testing.checks.subject import CheckFailed, Inapplicable, Subject
from concur.testing.mutants import Catch, Mutant, hunt
from concur.testing.walk import Walk

__all__ = [
    "CHECKS",
    "Catch",
    "CheckFailed",
    "CheckSkipped",
    "Cluster",
    "Handler",
    "Inapplicable",
    "Mutant",
    "Reach",
    "Report",
    "Subject",
    "Violated",
    "Walk",
    "check_protocol",
    "hunt",
    "killed_by",
    "parametrize_with_checks",
    "run_transcript",
]
