"""Find the best protocol, settings and placement for a network, a load and an objective.

`ProtocolSearch` is the entry point. `space` lists the candidates, with a `shortlist` of placements
for each. A strategy in `strategies` decides which of them the `evaluator` simulates, and for how
long, and the `store` keeps every finished run. `finalists` measures the best again, with
`failures`, and `results` ranks the trials by the `objective`. `warm_start` turns them into an
adaptive log.
"""

from concur._internal.exports import export_lazily

export_lazily(__name__)
