"""Open a database for one command, beside any process that has it open."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from concur.errors import BadInput, ConcurError
from concur.honu import Database
from concur.honu.directory import MANIFEST, expand_home
from concur.honu.policies import Policies
from concur.honu.services import Wanted
from concur.honu.sharing.channel import FOLDER as FOLDER
from concur.honu.sharing.channel import Rank
from concur.honu.sharing.handle import Handle


@contextmanager
def opened(path: Path, writes: bool, creates: bool) -> Iterator[Database]:
    """Yield the database at `path`. Its errors become BadInput."""
    try:
        path = expand_home(path)
        is_new = not (path / MANIFEST).exists()
        if is_new and not creates:
            raise BadInput(f"{path}: holds no Honu database; `put` and `serve` create one")
        wanted = Wanted(path.absolute(), Policies(None, None, None, None, False), {})
        handle = Handle(wanted, Rank.COMMAND if writes else Rank.READER)
        with Database(handle, wanted.policies) as db:
            yield db
        if is_new:
            print(f"concur: created a new database in {str(path)!r}", file=sys.stderr)
    except ConcurError as error:
        raise BadInput(str(error)) from None
    except OSError as error:
        raise BadInput(f"{path}: {error.strerror or error}") from None
