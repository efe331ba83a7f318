"""State machines that protocols replicate and that checkers use as sequential specifications.

`machine("kv")` returns a built-in machine by name, and `all_machines()` returns all of them. To
write your own, subclass `Machine` or wrap a mutable object in `Adaptor`, then test it with
`check_machine`.
"""

from concur._internal.exports import export_lazily

export_lazily(__name__)
