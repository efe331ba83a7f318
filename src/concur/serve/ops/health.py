"""The health of one replica group, which `/status`, `/ready`, the metrics and the log report."""

from concur._internal.loggers import get_logger
from concur.serve.findings import Finding, Severity
from concur.serve.service import Service

log = get_logger("concur.serve.health")

CHECK_S = 1.0


class Health(Service):
    """Collects the findings of all services."""

    route = "/health"

    def current(self) -> list[Finding]:
        """Return what is wrong now."""
        return [found for service in self.server.services for found in service.findings()]

    def lines(self, severity: Severity) -> list[str]:
        """Return the text of the current findings of one severity."""
        return [str(found) for found in self.current() if found.severity == severity]
