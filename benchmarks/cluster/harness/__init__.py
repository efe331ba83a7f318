"""Start Concur and its peers as real clusters on this machine, and put them under the same load."""
