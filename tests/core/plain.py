"""A protocol that serves only reads and writes."""

from concur.protocols.unreplicated import Unreplicated


class Plain(Unreplicated):
    name = "plain"
    serves = {
        "kv": ("Get", "Put"),
        "redis": ("Get", "Set"),
        "register": ("Read", "Write"),
    }
