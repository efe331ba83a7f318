"""A register: read, write, and compare-and-set. `register` and `cas-register` are two names of it:
a history without a compare-and-set is one of plain reads and writes."""

from typing import Any

from concur.histories.identity import identity
from concur.histories.models.base import Model, any_value
from concur.machines.register import Cas, Register, RegisterCommand


class RegisterModel(Model, Register):
    """`read`; `write` with the value; `cas` with [old, new]. Any value; initially null."""

    name = "register"
    words = ("cas",)
    blind = ("write",)

    def starting(self, initial: Any) -> Any:
        return any_value(self, initial)

    def validate(self, command: RegisterCommand) -> None:
        """Accept any value: the limits of our own machine do not bind another database."""

    def apply(self, state: Any, command: RegisterCommand) -> tuple[Any, Any]:
        if type(command) is Cas and identity(state) != identity(command.old):
            return state, False  # Python calls (1,) and (True,) equal
        return Register.apply(self, state, command)


class CasRegisterModel(RegisterModel):
    """The same."""

    name = "cas-register"
