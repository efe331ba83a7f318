"""The thread that makes the calls of a sync."""

import asyncio
import threading

from concur.serve.system.worker import FOREVER, Worker


def test_begin_now_does_not_wait_for_the_end_of_the_call():
    async def main():
        worker, may_end = Worker(lambda: None), threading.Event()
        for begin in (worker.begin_now, worker.begin, worker.begin_now):
            may_end.clear()
            begin(may_end.wait)
            assert not worker.wait(0)
            may_end.set()
            assert worker.wait(FOREVER)
        worker.begin(None)

    asyncio.run(main())
