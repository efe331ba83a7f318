"""The public names of `concur.histories`, which `concur._internal.exports` loads on first use."""

from concur.histories.asserting import assert_consistent as assert_consistent
from concur.histories.check import check as check
from concur.histories.explanation import Explanation as Explanation, explain as explain
from concur.histories.formats import (
    JsonlWriter as JsonlWriter, open_history as open_history, read_edn as read_edn,
    read_history as read_history, read_jsonl as read_jsonl, write_edn as write_edn,
    write_history as write_history, write_jsonl as write_jsonl,
)  # fmt: skip
from concur.histories.formats.base import Source as Source
from concur.histories.formats.jsonl import encode_events as encode_events
from concur.histories.history import (
    CompletionType as CompletionType, Event as Event, EventType as EventType, History as History,
    Operation as Operation,
)  # fmt: skip
from concur.histories.linearizability.specification import Specification as Specification
from concur.histories.models import (
    MODELS as MODELS, UNKNOWN as UNKNOWN, Nondeterministic as Nondeterministic, model as model,
)  # fmt: skip
from concur.histories.record import (
    Recorder as Recorder, Recording as Recording, TransactionRecording as TransactionRecording,
)  # fmt: skip
from concur.histories.stream import check_stream as check_stream
from concur.histories.transactions.anomaly import (
    Anomaly as Anomaly, Edge as Edge, TransactionVerdict as TransactionVerdict,
)  # fmt: skip
from concur.histories.transactions.certificate import verify_order as verify_order
from concur.histories.transactions.checker import (
    IsolationVerdict as IsolationVerdict, check_transactions as check_transactions,
    isolation_levels as isolation_levels,
)  # fmt: skip
from concur.histories.verdict import Valid as Valid, Verdict as Verdict
from concur.histories.weaker import (
    CONSISTENCIES as CONSISTENCIES, Consistency as Consistency, Placement as Placement,
    Spectrum as Spectrum, check_consistency as check_consistency, implies as implies,
    spectrum as spectrum,
)  # fmt: skip
