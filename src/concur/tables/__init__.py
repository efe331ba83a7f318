"""Read tables as people save them. Networks and workloads share this reader.

`text` decodes a file into lines, `table` finds the header and the separator and splits rows, and
`cells` interprets names, numbers and times. They raise `Malformed`, which `open_text` turns into a
`BadInput` that names the file and the line.
"""
