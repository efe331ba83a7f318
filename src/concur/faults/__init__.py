"""Fault injection: the catalogue of faults, and schedules that are written by hand or generated."""

from concur._internal.exports import export_lazily

export_lazily(__name__)
