"""Work off a backlog with real job queue libraries, through faults of the store."""
