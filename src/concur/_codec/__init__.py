"""The value layer of recipes, replicated objects and the sharded store.

docs/reference/values.md states its rules.
"""
