"""The coordination machine: ordered keys with history, transactions and leases, as in etcd.

`commands` defines the commands and their results. `concur.embedded.store` is its client.
"""

from concur._internal.exports import export_lazily

export_lazily(__name__)
