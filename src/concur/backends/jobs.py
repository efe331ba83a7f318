"""Accept scikit-learn's `n_jobs` wherever there is `jobs`."""

from concur.errors import BadInput


def either_jobs(jobs: int | None, n_jobs: int | None) -> int | None:
    """Return the one that is given. Raises BadInput if both are, and differ."""
    if jobs is not None and n_jobs is not None and jobs != n_jobs:
        raise BadInput(f"jobs={jobs!r} and n_jobs={n_jobs!r} mean the same, expected only one")
    return n_jobs if jobs is None else jobs
