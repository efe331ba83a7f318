"""Decide which cluster a node belongs to, and whether its storage may be used there.

| module | job |
| --- | --- |
| `table` | whether a node starts, waits or stops, given its storage, its file and its peers |
| `startup`, `newcomer` | gather those facts from the disk and the peers, and act on them |
| `lineage` | recognise a copy or an older state of a node's storage |
| `admission` | judge each peer, and this node, in the handshake |
| `peers` | agree on the cluster ID, and keep other clusters away from the protocol |
| `agreement` | find the cluster's settings, and report files and peers that differ |
| `twins` | find a second cluster that was restored from the same backup |
| `remedies` | the errors that stop a node, and the advice in them |
"""
