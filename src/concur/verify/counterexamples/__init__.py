"""Minimise, print, draw, save and replay the counterexamples that the model checker finds."""
