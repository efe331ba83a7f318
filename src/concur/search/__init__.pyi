"""The public names of `concur.search`, which `concur._internal.exports` loads on first use."""

from concur.search.adaptive import warm_start as warm_start
from concur.search.estimator import ProtocolSearch as ProtocolSearch
from concur.search.results import (
    SearchResult as SearchResult, SearchStopped as SearchStopped, Trial as Trial,
)  # fmt: skip
