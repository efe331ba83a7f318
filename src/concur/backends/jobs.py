"""Accept scikit-learn's `n_jobs` wherever there is `jobs`."""

from concur.errors import BadInput


def either_jobs(jobs: int | None, n_jobs: int | None) -> int | None:
    """Return the one that is given. Raises BadInput if both are, and differ."""
    if jobs is not None and n_jobs is not None and jobs != n_jobs:
        raise BadInput(f"jobs={jobs!r} and n_jobs={n_jobs!r} mean the same, expected only one")
    return n_jobs if jobs is None else jobs


def or_n_jobs(name: str, value: int, n_jobs: int | None) -> int:
    """Return `n_jobs` if it is given, or else `value` of the parameter `name`, whose default is 1.

    Raises BadInput if both are given, and differ.
    """
    if n_jobs is not None and value not in (1, n_jobs):
        raise BadInput(f"{name}={value!r} and n_jobs={n_jobs!r} mean the same, expected only one")
    return value if n_jobs is None else n_jobs
