"""The class in the stored embedded node. Do not edit it: the node has its fingerprint."""

import concur


@concur.replicated
class Bank:
    balances: dict[str, int] = concur.field(dict)

    @concur.command
    def deposit(self, owner: str, amount: int) -> int:
        self.balances[owner] = self.balances.get(owner, 0) + amount
        return self.balances[owner]
