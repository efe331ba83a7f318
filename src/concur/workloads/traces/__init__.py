"""Read a trace of requests from a file.

`formats` turns tables, JSON and Twitter's cache traces into records with the fields of `columns`.
`reader` checks the records and collects them in a `recording`, and `commands` chooses the machine.
`kubernetes` reads audit logs, and `initial` infers the values to preload.
"""
