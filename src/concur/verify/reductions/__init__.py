"""State-space reductions: dead messages, dominated states, sleep sets, symmetry and saturation."""
