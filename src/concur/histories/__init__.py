"""Record histories of client operations and check them for linearizability or weaker consistency.

A `History` lists the invocation and the completion of each operation. Build one with a `Recorder`
or load one with `read_history`. `check` returns a `Verdict`, `explain` reduces a violation to a few
operations, and `assert_consistent` does both in a test. See docs/check.md.

`check_transactions` and `isolation_levels` check transactions. See docs/guides/transactions.md.
"""

from concur._internal.exports import export_lazily

export_lazily(__name__)
