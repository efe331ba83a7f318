"""The peer transport: framed messages over TCP, optionally with TLS."""
