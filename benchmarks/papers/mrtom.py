"""Compare MRTOM with NOPaxos under loss: gap agreements, replies per command and latency.

The paper, "Mostly Reliable Totally Ordered Multicast", claims that gap agreements nearly vanish and
that a client receives one reply. Its measurements were not available, so none are printed for
comparison. The runs use few clients, so that queueing delays stay below the switch's
acknowledgement timeout.
"""

import argparse
from collections import Counter
from statistics import mean
from typing import Any

from benchmarks.papers import setting
from benchmarks.papers.nopaxos import measure
from concur.effects import Deliver
from concur.protocols.mrtom import MRTOM
from concur.protocols.nopaxos import NOPaxos

TIMEOUTS: dict[str, Any] = {"resend_s": 1e-3, "retry_s": 2e-4}
CASES = ((5, 0.0), (5, 1e-3), (5, 1e-2), (5, 3e-2), (3, 3e-2), (3, 1e-1))
"""Pairs of replica count and loss rate. A gap agreement is needed only if no other replica has the
message, which is rare with five replicas.
"""
FIGURES = ("throughput", "latency_ms_p50", "latency_ms_p99")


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
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--clients", type=int, default=4)
    parser.add_argument("--ms", type=float, default=20.0, help="virtual time of each run")
    parser.add_argument("--seeds", type=int, default=4)
    args = parser.parse_args()
    setting.show()
    print("\nNOPaxos counts a message as dropped after 20 µs, MRTOM after 60 µs,")
    print("when its switch has sent it again, 20 to 40 µs after the first time")
    print("a drop that replicas talk about takes several messages and stops its receiver")
    print(f"means of {args.seeds} seeds; drops and gap agreements for 1,000 commands")
    print("replicas   loss  protocol  commands/s  p50 µs   p99 µs   drops  gap agreements  replies")
    for replicas, loss in CASES:
        for protocol in (
            NOPaxos(drop_after_s=20e-6, **TIMEOUTS),
            MRTOM(drop_after_s=60e-6, again_s=20e-6, **TIMEOUTS),
        ):
            replies, seen, found = ReplyCounter(), Counter[str](), []
            for seed in range(1, args.seeds + 1):
                load = argparse.Namespace(**vars(args), seed=seed)
                run = measure(protocol, load, replicas=replicas, loss=loss, recorder=replies)
                seen.update(run.coverage_)
                found.append([run.metrics_[name] for name in FIGURES])
            rate, p50, p99 = map(mean, zip(*found, strict=True))
            done = seen["operations: ok"]
            drops, gaps = (
                1e3 * seen[name] / done for name in ("drop_notification", "gap_agreement")
            )
            print(
                f"{replicas:8} {loss:6g}  {protocol.label:8} {rate:11,.0f} {p50 * 1e3:7.1f} "
                f"{p99 * 1e3:8.1f} {drops:7.1f} {gaps:15.2f} {replies.count / done:8.2f}"
            )


if __name__ == "__main__":
    main()
