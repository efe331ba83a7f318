"""Model a protocol as a `System`: its hosts, clients, operators, clocks and properties."""
