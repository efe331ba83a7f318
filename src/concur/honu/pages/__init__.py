"""The folded rows of a store, as pages in its engine that form a Merkle tree.

A leaf holds neighbouring rows of one *kind*, which is the first byte of their keys. An inner page
holds the first key and the hash of each child. The root names the top page of each kind, and the
cursor up to which the log is folded. Every page is compared with its parent's hash when it is read,
so a changed, missing or stale page is one case, and a key's absence is verified like its value.
"""

from concur.honu.pages.layout import END, Checkpoint, Page, Root, Rows
from concur.honu.pages.reader import Pages
from concur.honu.pages.writer import PageWriter, chunks, create

__all__ = ["END", "Checkpoint", "Page", "PageWriter", "Pages", "Root", "Rows", "chunks", "create"]
