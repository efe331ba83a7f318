"""Colours and label placement shared by all SVG and HTML output."""
