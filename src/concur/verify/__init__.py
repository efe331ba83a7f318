"""A bounded model checker that explores every order of messages, timeouts, crashes and choices.

`verify` checks a built-in or user-defined protocol by running its real node code. `explore` visits
all states of any `Model`. A `System` is a model of actors, each defined by a `Behaviour`, that
exchange messages. See docs/guides/verify.md.
"""

from concur._internal.exports import export_lazily

export_lazily(__name__)
