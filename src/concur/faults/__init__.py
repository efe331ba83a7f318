"""Fault injection: the catalogue of faults, and schedules that are written by hand or generated."""
