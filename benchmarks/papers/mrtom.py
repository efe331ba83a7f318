"""Compare MRTOM with NOPaxos under loss: gap agreements, replies per command and latency.

The paper, "Mostly Reliable Totally Ordered Multicast", claims that gap agreements nearly vanish and
that a client receives one reply. Its measurements were not available, so none are printed for
comparison. The runs use few clients, so that queueing delays stay below the switch's
acknowledgement timeout.
"""

from collections import Counter
from statistics import mean
from typing import Any

from benchmarks.common import Parser, Table
from benchmarks.papers import setting
from benchmarks.papers.setting import Load, measure
from concur.effects import Deliver
from concur.protocols.mrtom import MRTOM
from concur.protocols.nopaxos import NOPaxos

TIMEOUTS: dict[str, Any] = {"resend_s": 1e-3, "retry_s": 2e-4}
CASES = ((5, 0.0), (5, 1e-3), (5, 1e-2), (5, 3e-2), (3, 3e-2), (3, 1e-1))
"""Pairs of replica count and loss rate. A gap agreement is needed only if no other replica has the
message, which is rare with five replicas.
"""
METRICS = ("throughput", "latency_ms_p50", "latency_ms_p99")
TABLE = Table(
    "replicas:8 | loss:6g | protocol:<8 | commands/s:11,.0f | p50 µs:7.1f | p99 µs:8.1f"
    " | drops:7.1f | gap agreements:15.2f | replies:8.2f"
)


class ReplyCounter:
    """A recorder that counts the messages delivered to clients."""

    count = 0

    def begin(self, *_: Any) -> None:
        pass

    def step(self, world: Any, place: Any, event: Any, effects: Any) -> None:
        self.count += type(event) is Deliver and place.role.name == "client"

    def end(self, *_: Any) -> None:
        pass


def main() -> None:
    parser = Parser(__doc__)
    parser.number("--clients", 4, "closed-loop clients")
    parser.number("--ms", 20.0, "virtual milliseconds per run")
    parser.number("--seeds", 4, "seeds per row", minimum=1)
    args = parser.parse_args()
    setting.show()
    print("\nNOPaxos treats a message as dropped after 20 µs. MRTOM waits 60 µs, because")
    print("its switch retransmits after 20 to 40 µs. Each drop that the replicas must resolve")
    print("costs several messages and blocks the receiver.")
    print(f"means of {args.seeds} seeds; drops and gap agreements per 1,000 commands")
    TABLE.heading()
    for replicas, loss in CASES:
        for protocol in (
            NOPaxos(drop_after_s=20e-6, **TIMEOUTS),
            MRTOM(drop_after_s=60e-6, again_s=20e-6, **TIMEOUTS),
        ):
            replies, seen, found = ReplyCounter(), Counter[str](), []
            for seed in range(1, args.seeds + 1):
                load = Load(args.clients, args.ms, seed)
                run = measure(protocol, load, replicas=replicas, loss=loss, recorder=replies)
                seen.update(run.coverage_)
                found.append([run.metrics_[name] for name in METRICS])
            rate, p50, p99 = map(mean, zip(*found, strict=True))
            done = seen["operations: ok"]
            drops, gaps = (
                1e3 * seen[name] / done for name in ("drop_notification", "gap_agreement")
            )
            cells = rate, p50 * 1e3, p99 * 1e3, drops, gaps, replies.count / done
            TABLE.row(replicas, loss, protocol.label, *cells)


if __name__ == "__main__":
    main()
