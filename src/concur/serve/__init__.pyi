"""The public names of `concur.serve`, which `concur._internal.exports` loads on first use."""

from concur.errors import DefiniteError as DefiniteError, IndefiniteError as IndefiniteError
from concur.serve.client import AsyncClient as AsyncClient, Client as Client
