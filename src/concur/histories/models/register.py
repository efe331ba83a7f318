"""The register model: read, write and compare-and-set.

`register` and `cas-register` name the same model. A history without compare-and-sets is simply one
of reads and writes.
"""

from typing import Any

from concur.histories.identity import identity
from concur.histories.models.base import Model, any_value
from concur.machines.register import Cas, Register, RegisterCommand


class RegisterModel(Model, Register):
    """A register: `read`, `write` with a value, and `cas` with [old, new].

    `initial` is any value, by default null. See `Model` for the parameters.
    """

    name = "register"
    words = ("cas",)
    if_absent = dict.fromkeys(("read", "cas"), "read")
    blind = ("write",)

    def starting(self, initial: Any) -> Any:
        return any_value(self, initial)

    def validate(self, command: RegisterCommand) -> None:
        """Accept any value: the limits of Concur's own machine do not apply to other databases."""

    def apply(self, state: Any, command: RegisterCommand) -> tuple[Any, Any]:
        if type(command) is Cas and identity(state) != identity(command.old):
            return state, False  # in Python, (1,) == (True,)
        return Register.apply(self, state, command)


class CasRegisterModel(RegisterModel):
    """`RegisterModel` under the name "cas-register"."""

    name = "cas-register"
