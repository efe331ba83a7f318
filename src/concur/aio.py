"""`embed` and `connect` for asyncio; `concur.embed` and `concur.connect` are the blocking forms."""

from concur.embedded.cluster import AsyncClusterNode, AsyncConnectedNode, AsyncEmbeddedNode
from concur.embedded.entry import connect, embed
from concur.embedded.handle import AsyncNode

__all__ = [
    "AsyncClusterNode",
    "AsyncConnectedNode",
    "AsyncEmbeddedNode",
    "AsyncNode",
    "connect",
    "embed",
]
