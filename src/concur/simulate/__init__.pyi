"""The public names of `concur.simulate`, which `concur._internal.exports` loads on first use."""

from concur.simulate.campaign import Campaign as Campaign, Found as Found, campaign as campaign
from concur.simulate.case import Case as Case, failures as failures
from concur.simulate.cost_file import read_costs as read_costs
from concur.simulate.costs import (
    DEFAULT as DEFAULT,
    SERVER as SERVER,
    Costs as Costs,
    Cpu as Cpu,
    Disk as Disk,
    Gateway as Gateway,
)
from concur.simulate.networks import Network as Network, network as network
from concur.simulate.prices import Bill as Bill, Prices as Prices, read_prices as read_prices
from concur.simulate.request import Request as Request
from concur.simulate.shrink import Shrunk as Shrunk, shrink as shrink
from concur.simulate.simulation import Failed as Failed, Simulation as Simulation
from concur.simulate.trace import Replay as Replay, replay as replay
from concur.simulate.traffic import Traffic as Traffic
