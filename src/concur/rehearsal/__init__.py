"""Run the node files of a recommendation on this machine, with a network's delays, and measure."""

from concur.rehearsal.deployment import predict, rehearse_deployment
from concur.rehearsal.figures import Figures, Latency, Rehearsal, side_by_side
from concur.rehearsal.recommendation import Rehearsed, rehearse_search
from concur.rehearsal.run import rehearse

__all__ = [
    "Figures",
    "Latency",
    "Rehearsal",
    "Rehearsed",
    "predict",
    "rehearse",
    "rehearse_deployment",
    "rehearse_search",
    "side_by_side",
]
