"""A closed-loop load generator for real servers: many connections, one request in flight on each.

wire.py          the interface to the client side of a wire protocol
resp.py          its implementation for Redis and for Concur's gateway
drive.py         the request loop, with reconnection and timeouts
bench.py         the checked read-write workload of `concur bench`
measurements.py  throughput, latency and unavailability
target.py        parsing of redis:// URLs, and identification of the server
"""
