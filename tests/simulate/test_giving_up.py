"""A protocol may give up under contention if it says so, and serves a lone command."""

import pytest

from concur import Node, Protocol, Role, Simulation, Tags, on, parameter, seconds
from concur.effects import Definite, Indefinite, Invoke, Ok, Start, Timer
from concur.messages import Message
from concur.simulate import failures
from concur.stepping.cluster import Violated
from concur.testing import Walk, check_protocol

DECLARED = "gave up under contention: busy"
ADVICE = "begin the error with 'gave up under contention'"


class Attempt(Message, frozen=True):
    op: int
    body: bytes


class Answer(Message, frozen=True):
    op: int
    result: bytes | None


class Server(Node["Yielding"]):
    state: bytes = b""
    current: tuple[str, Attempt] | None = None

    @on(Start)
    def start(self, event):
        self.state = self.machine.snapshot(self.machine.initial())

    @on(Attempt)
    def attempt(self, source, message):
        kind, _, _ = self.machine.event(self.machine.decode(message.body))
        if self.current or self.params.stuck or kind == self.params.refused:
            self.send(source, Answer(message.op, None))
        else:
            self.current = source, message
            self.set_timer("work", seconds(0.005))

    @on(Timer("work"))
    def work(self):
        (source, message), self.current = self.current, None
        state, result = self.machine.run(self.machine.restore(self.state), message.body)
        self.state = self.machine.snapshot(state)
        self.send(source, Answer(message.op, result))


class Caller(Node["Yielding"]):
    @on(Invoke)
    def invoke(self, op, body):
        self.send("r1", Attempt(op, body))

    @on(Answer)
    def answer(self, source, message):
        failure = (Definite if self.params.definite else Indefinite)(self.params.error)
        self.complete(message.op, failure if message.result is None else Ok(message.result))


class Yielding(Protocol):
    """One server, which refuses a command while it works on another."""

    name = "yielding"
    tags = Tags(ordering="none", durable=False, recovers_wiped=False, tolerates=())
    error: str = parameter(default=DECLARED, doc="the error of a refused command")
    definite: bool = parameter(default=False, doc="whether that error is definite")
    stuck: bool = parameter(default=False, doc="whether to refuse every command")
    refused: str = parameter(default="", doc="a kind of command that is always refused")

    def roles(self):
        client = Role("client", Caller, "c", "clients", place="client", cost="client")
        return Role("replica", Server, "r"), client


def simulate(protocol):
    return Simulation(protocol, clients=2).run(seconds=0.1)


def walk(protocol, **options):
    walk = Walk(protocol, 0, **options)
    walk.run(0)
    walk.finish()
    return walk


@pytest.mark.parametrize("definite", [False, True])
def test_declared_contention_is_excused_and_counted(definite):
    protocol = Yielding(definite=definite)
    run = simulate(protocol)
    assert failures(run) == ()
    assert run.coverage_["requests that gave up under contention"] > 0
    assert walk(protocol).judge().valid is True


@pytest.mark.parametrize("definite", [False, True])
def test_a_lone_command_must_still_succeed(definite):
    protocol = Yielding(definite=definite, stuck=True)
    assert "sent alone" in simulate(protocol).violations_[0].reason
    with pytest.raises(Violated, match="a lone command"):
        walk(protocol)


@pytest.mark.parametrize("kind", ["put", "cas"])
def test_a_lone_command_excuses_no_other_kind(kind):
    protocol = Yielding(refused=kind)
    assert "sent alone" in simulate(protocol).violations_[0].reason
    with pytest.raises(Violated, match="a lone command"):
        walk(protocol, clients=20, machine_name="kv")


def test_another_error_is_a_violation_that_names_the_way_out():
    protocol = Yielding(error="conflict")
    assert ADVICE in simulate(protocol).violations_[0].reason
    with pytest.raises(AssertionError, match=f"(?s)Indefinite: conflict.*{ADVICE}"):
        check_protocol(protocol, effort=0.01, only=["commands_complete_after_healing"])
