"""Ctrl-C is an ordinary interruption, also if a library turns it into another exception."""

from tests.cli.helpers import concur


def test_ctrl_c_that_a_library_reports_as_an_error_stops_the_command(monkeypatch):
    def interrupted(*_, **__):
        raise ImportError("initialization failed") from KeyboardInterrupt()

    monkeypatch.setattr("concur.cli.simulate._check", interrupted)
    done = concur("simulate", "raft")
    assert (done.exit_code, done.stderr) == (130, "concur: stopped\n")
