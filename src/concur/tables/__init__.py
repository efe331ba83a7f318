"""Read tables as people save them. Networks and workloads share this reader."""
