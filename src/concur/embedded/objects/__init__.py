"""Replicate a user's own class. docs/guides/objects.md is the manual.

An object's state is a tree of immutable values (`stored`). A method runs on a fresh instance whose
containers are copy-on-write `drafts` of that tree. When it returns, `schema` checks what it touched
against the annotations and builds the next tree. When it raises, the drafts are dropped.

A program's `caller` sends calls to one node's `evaluator`, whose `worker` process runs them. Their
`changes` enter the log as a commit (`state`), so no replica runs a method, now or in a replay.

`class_state` and `derived` refuse the changes that the tree cannot hold. `layout` and `versions`
relate the tree to other versions of the `code`. `local` runs all this in a unit test.
"""
