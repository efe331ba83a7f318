"""The users of a node, and what each may do.

`table` holds the users and the one check, `User.refusal`. `reload` keeps them in step with the node
file. Each port only says which role a request needs: see `peer_port`, `redis_port`, `etcd_port`,
and the routes of `concur.serve.ops.admin`. A request that has no role is refused.
"""
