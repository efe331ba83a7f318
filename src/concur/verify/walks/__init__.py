"""Random walks through a model: uniform, coverage-guided, or priority-based (PCTCP)."""
