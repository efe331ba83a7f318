"""Several processes on one database.

One process, the *owner*, holds the directory's lock. It has the engine, folds and replicates. The
others are *guests*: they append to the log and follow it themselves, so no write is forwarded or
has an unknown outcome. They ask the owner only for what can be asked twice, such as a page.

Ownership changes by an ordinary close and open. A guest whose owner has gone closes its store,
opens the directory or joins the next owner, and repeats the call that failed before its append.
"""
