"""Work on the state of this node's replica, beside the protocol.

| module | job |
| --- | --- |
| `direct` | answer clients' local reads and watches |
| `announcements` | keep a follower's state current while its clients wait |
| `majority` | tell an outage from an election |
| `subscribers` | share the counts of Redis subscribers with the other nodes |
| `marks` | count the replicas that have a write, for Redis's WAIT |
| `maintenance` | give a machine's background task access to the node |
| `digests`, `divergence` | compare the replicas' states, and act on a difference |
"""
