"""Replicated classes. Each replica imports their module, so it must not import the tests."""

import concur


@concur.replicated
class Bank:
    balances: dict[str, int] = concur.field(dict)

    @concur.command
    def add(self, owner: str, amount: int) -> int:
        self.balances[owner] = self.balances.get(owner, 0) + amount
        if self.balances[owner] < 0:
            raise ValueError("overdrawn")
        return self.balances[owner]

    @concur.query
    def balance(self, owner: str) -> int:
        return self.balances.get(owner, 0)


@concur.replicated
class OtherBank:
    balances: dict[str, int] = concur.field(dict)

    @concur.command
    def add(self, owner: str, amount: int) -> int:
        return 0
