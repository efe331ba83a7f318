"""Reproductions of figures from published papers, in the simulator."""
