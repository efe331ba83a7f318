"""The producer process of the application module that the argument names."""

import sys
from importlib import import_module

from benchmarks.cluster.job_queues.job import produce

if __name__ == "__main__":
    produce(import_module(sys.argv[1]).enqueue)
