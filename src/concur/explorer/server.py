"""Serve an exploration to one user's browser, on the loopback interface.

`GET /?token=T` returns the page. It sends its requests as JSON to `POST /api`, with the token in a
header. The server reads and writes no file for a request: the browser downloads what is saved.
"""

import hmac
import secrets
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Annotated, Any, Literal
from urllib.parse import parse_qs

import msgspec

from concur._internal.inputs import parse_json
from concur.errors import BadInput
from concur.explorer import page
from concur.explorer.actions import Action
from concur.explorer.exploration import Exploration
from concur.explorer.windows import WINDOW, Json

HOST = "127.0.0.1"
REQUEST_BYTES_MAX, BRANCHES_MAX = 1 << 16, 50

Index = Annotated[int, msgspec.Meta(ge=0)]


class Request(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request about the frame `frame` of a branch. With `fork`, an action starts a new one."""

    op: Literal["open", "window", "act", "file", "test"]
    branch: Index = 0
    frame: Index = 0
    action: Action | None = None
    fork: bool = False


class Branches:
    """The runs that have branched from one exploration. Only one request may use it at a time."""

    def __init__(self, root: Exploration) -> None:
        self._runs, self._names = [root._branch], ["first run"]
        self._seen = [root._branch.cursor]  # the furthest frame of each that a page knows of
        self._current = 0

    def describe(self, number: int | None = None) -> Json:
        """Return what a page needs to show the branch `number`, by default the current one."""
        self._current = self._current if number is None else number
        return self._runs[self._current].describe() | {
            "branch": self._current,
            "branches": self._names,
        }

    def answer(self, request: Request) -> Json:
        """Return the reply to `request`. Raises BadInput."""
        number, frame = request.branch, request.frame
        if number >= len(self._runs):
            raise BadInput(f"branch {number}: there are {len(self._runs)}")
        run = self._runs[number]
        self._seen[number] = max(self._seen[number], run.run.timeline.count)
        if frame > self._seen[number] + WINDOW:
            raise BadInput(f"frame {frame}: the run has not got that far")
        if request.op == "open":
            return self.describe(number)
        if request.op == "window":
            return run.window(frame // WINDOW)
        if request.op != "act":
            return {"text": run.export(frame, request.op == "test")}
        if request.action is None:
            raise BadInput("act: expected an action")
        forks = request.fork or run.actions_until(frame) < len(run.run.actions)
        if forks and len(self._runs) == BRANCHES_MAX:
            raise BadInput(f"there are {BRANCHES_MAX} branches; save this one, and open the file")
        branch = run.fork(frame, request.action)
        if forks:
            number = len(self._runs)
            self._runs.append(branch)
            self._seen.append(0)
            self._names.append(f"{number + 1}: {branch.frame(branch.cursor).title[:40]}")
        self._runs[number], self._seen[number] = branch, branch.cursor
        return self.describe(number)


class Server(ThreadingHTTPServer):
    """Listens at `url` once it is constructed. Raises BadInput if the port is taken."""

    daemon_threads = True

    def __init__(self, exploration: Exploration, port: int = 0) -> None:
        try:
            super().__init__((HOST, port), _Handler)
        except OSError as error:
            raise BadInput(f"--port {port}: {error.strerror}, expected a free port") from None
        self.token = secrets.token_urlsafe(24)
        self.url = f"http://{HOST}:{self.server_port}/?token={self.token}"
        self.branches, self.lock = Branches(exploration), threading.Lock()


class _Handler(BaseHTTPRequestHandler):
    server: Server
    timeout = 30

    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        if self._admits(path == "/", parse_qs(query).get("token", [""])[0]):
            with self.server.lock:
                text = page.html(self.server.branches.describe() | {"token": self.server.token})
            self._reply(200, text.encode(), "text/html; charset=utf-8")

    def do_POST(self) -> None:
        if not self._admits(self.path == "/api", self.headers.get("X-Token", "")):
            return
        length = self.headers.get("Content-Length", "")
        try:
            if not (length.isascii() and length.isdigit() and int(length[:9]) <= REQUEST_BYTES_MAX):
                raise BadInput(f"expected a body of at most {REQUEST_BYTES_MAX} bytes")
            request = parse_json(self.rfile.read(int(length[:9])), "request", Request)
            with self.server.lock:
                self._reply(200, msgspec.json.encode(self.server.branches.answer(request)))
        except BadInput as error:
            self._refuse(400, str(error))
        except Exception as error:  # such as in a protocol's `describe_state`
            self._refuse(500, f"{type(error).__name__}: {error}")
            raise

    def _admits(self, is_found: bool, token: str) -> bool:
        """Return whether to serve the request, or else refuse it."""
        port, host = self.server.server_port, self.headers.get("Host")
        if host not in (f"{HOST}:{port}", f"localhost:{port}"):  # DNS rebinding
            self._refuse(403, f"expected the host {HOST}:{port}")
        elif self.headers.get("Origin", f"http://{host}") != f"http://{host}":
            self._refuse(403, "requests from other sites are refused")
        elif not hmac.compare_digest(token.encode(), self.server.token.encode()):
            self._refuse(403, "expected the address that concur explore printed, with its token")
        elif not is_found:
            self._refuse(404, "no such page")
        else:
            return True
        return False

    def _refuse(self, status: int, why: str) -> None:
        self._reply(status, why.encode(errors="replace"), "text/plain; charset=utf-8")

    def _reply(self, status: int, body: bytes, kind: str = "application/json") -> None:
        self.send_response(status)
        for name, value in (
            ("Content-Type", kind), ("Content-Length", str(len(body))),
            ("Cache-Control", "no-store"), ("Referrer-Policy", "no-referrer"),
            ("X-Content-Type-Options", "nosniff"), ("X-Frame-Options", "DENY"),
        ):  # fmt: skip
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        """Log nothing: the request line holds the token."""
