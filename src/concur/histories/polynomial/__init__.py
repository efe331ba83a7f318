"""Polynomial-time linearizability checkers ("deciders"), one for each data type.

Deciding linearizability is NP-complete in general, so each decider has a precondition, usually that
no value is written, added or pushed twice. A decider returns None if the history does not meet its
precondition, and `concur.histories.linearizability.search` then decides.

Terms used throughout this package:

* A *position* is an index into the list of operations.
* A *rank* is the place of a call or return in real-time order. All ranks are distinct.
* A *pending* operation has no known outcome. It takes effect at any time after its call, or never.
"""

from concur.histories.models.counter import CounterModel, FetchAddModel
from concur.histories.models.kv import KvModel
from concur.histories.models.lock import LockModel
from concur.histories.models.priority_queue import PriorityQueueModel
from concur.histories.models.queue import QueueModel
from concur.histories.models.register import CasRegisterModel, RegisterModel
from concur.histories.models.set import SetModel
from concur.histories.models.stack import StackModel
from concur.histories.polynomial.base import Decider, Decision
from concur.histories.polynomial.cas_register import decide_cas_register
from concur.histories.polynomial.fetch_add import decide_counter
from concur.histories.polynomial.lock import decide_lock
from concur.histories.polynomial.overwritten import overwritten
from concur.histories.polynomial.priority_queue import decide_priority_queue
from concur.histories.polynomial.queue import decide_queue
from concur.histories.polynomial.register import decide_register
from concur.histories.polynomial.set import decide_set
from concur.histories.polynomial.stack import decide_stack
from concur.machines.counter import Counter
from concur.machines.kv import KeyValue
from concur.machines.lock import Lock
from concur.machines.queue import Queue
from concur.machines.register import Register

__all__ = ["DECIDERS", "Decider", "Decision"]

_REGISTER: dict[str, Decider] = {
    "zones": decide_register,
    "blocks": decide_cas_register,
    "overwritten": overwritten,
}

DECIDERS: dict[type, dict[str, Decider]] = {
    **dict.fromkeys((Register, RegisterModel, CasRegisterModel, KeyValue, KvModel), _REGISTER),
    SetModel: {"values": decide_set},
    Lock: {"holds": decide_lock},
    LockModel: {"holds": decide_lock},
    Counter: {"totals": decide_counter},
    CounterModel: {"totals": decide_counter},
    FetchAddModel: {"totals": decide_counter},
    Queue: {"front": decide_queue},
    QueueModel: {"front": decide_queue},
    StackModel: {"peeling": decide_stack},
    PriorityQueueModel: {"smallest": decide_priority_queue},
}
"""The deciders for each specification type, in the order in which they are tried.

The inner keys are the names reported in `Verdict.algorithm`.
"""
