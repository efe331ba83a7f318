"""What the messages of Viewstamped Replication commit their sender to (`concur.promises`)."""

from collections.abc import Iterator

from concur.messages import Message
from concur.promises import Monotonic, Reached, Reports, Statement, Unique
from concur.protocols.viewstamped_replication import messages as vr


def promises(m: Message) -> Iterator[Statement]:
    """A replica never returns to a view, and its vote covers all that it has acknowledged."""
    match m:
        case vr.PrepareOk() | vr.CommitOk():
            yield Monotonic(("view in epoch", m.epoch), m.view)
            yield Reached(("log in epoch", m.epoch), (m.view, m.op_number))
        case vr.Prepare():
            yield Unique(("entry", m.epoch, m.view, m.op_number), m.entry)
        case vr.Commit():
            yield Monotonic(("view in epoch", m.epoch), m.view)
            yield Monotonic(("heartbeat round", m.epoch, m.view), m.round)
        case vr.StartViewChange() | vr.StartView():
            yield Monotonic(("view in epoch", m.epoch), m.view)
        case vr.DoViewChange():
            yield Monotonic(("view in epoch", m.epoch), m.view)
            yield Reports(("log in epoch", m.epoch), (m.last_normal_view, m.op_number))
