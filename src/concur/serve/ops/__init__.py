"""Operating a node: the admin HTTP endpoint, readiness, metrics, profiling and warnings."""
