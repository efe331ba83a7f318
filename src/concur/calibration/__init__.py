"""Fit the simulator's cost model to a real cluster on this machine (docs/guides/calibrate.md).

points.py    the loads that are measured, and what is recorded for each
measure.py   runs them on a real local cluster
predict.py   runs them in the simulator
fit.py       finds the costs with which the two agree
run.py       `calibrate`, which does all of this, and its result
"""

from concur.calibration.run import Calibration, calibrate

__all__ = ["Calibration", "calibrate"]
