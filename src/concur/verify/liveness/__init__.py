"""Liveness checks: bounded response of protocols (`responds`), and temporal claims (`live`)."""

from concur.verify.liveness.fair import AlwaysEventually as AlwaysEventually
from concur.verify.liveness.fair import Eventually as Eventually
from concur.verify.liveness.fair import EventuallyStable as EventuallyStable
from concur.verify.liveness.fair import LeadsTo as LeadsTo
from concur.verify.liveness.fair import Liveness as Liveness
from concur.verify.liveness.fair import WeaklyFair as WeaklyFair
from concur.verify.liveness.fair import live as live
from concur.verify.liveness.fair import weakly_fair as weakly_fair
from concur.verify.liveness.response import Response as Response
from concur.verify.liveness.response import responds as responds
