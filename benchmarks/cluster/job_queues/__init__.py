"""Run job queue libraries, with their own workers, on a store whose leader is killed."""
