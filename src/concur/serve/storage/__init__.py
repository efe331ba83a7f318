"""Durable storage for one node: a journal of records, snapshot files and the node's identity."""
