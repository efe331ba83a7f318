"""A FastAPI service whose two versions share their data during a rolling deploy, and a rollback.

    python rolling_deploy.py a --version 1     # and b and c, in other terminals
    curl -X PUT --json '{"name": "Ann"}' http://127.0.0.1:8101/users/ann

Restart the servers one at a time with `--version 2`, which adds two fields. Servers of version 1 go
on replacing whole users, and erase neither. It needs `pip install fastapi uvicorn`.
"""

import argparse
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any
from uuid import UUID, uuid4

import uvicorn
from fastapi import FastAPI, HTTPException
from pydantic import BaseModel, Field

import concur.aio


class UserV1(BaseModel):
    name: str
    visits: int = 0


@concur.Formerly("UserV1")
class UserV2(BaseModel):
    name: str
    visits: int = 0
    points: int = 0
    card: UUID = Field(default_factory=uuid4)


def create_app(node: concur.aio.AsyncClusterNode, model: Any) -> FastAPI:
    @asynccontextmanager
    async def lifespan(app: FastAPI) -> AsyncIterator[None]:
        async with node:
            yield

    app, users = FastAPI(lifespan=lifespan), node.dict("users", type=model)

    @app.put("/users/{key}")
    async def put(key: str, user: model) -> None:
        await users.put(key, user)

    @app.get("/users/{key}")
    async def get(key: str) -> Any:
        if (user := await users.get(key)) is None:
            raise HTTPException(404)
        return user

    async def change(key: str, update: Callable[[Any], dict[str, Any]]) -> Any:
        while True:
            old = await get(key)
            if await users.cas(key, old, new := old.model_copy(update=update(old))):
                return new

    @app.post("/users/{key}/visits")
    async def visit(key: str) -> Any:
        return await change(key, lambda user: {"visits": user.visits + 1})

    if model is UserV2:

        @app.post("/users/{key}/points")
        async def reward(key: str) -> Any:
            return await change(key, lambda user: {"points": user.points + 1})

    return app


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("name", choices=list("abc"))
    parser.add_argument("--version", type=int, choices=(1, 2), default=1)
    parser.add_argument("--port", type=int, help="for HTTP (default: 8101, 8102 or 8103)")
    parser.add_argument("--peer-ports", type=int, nargs=3, default=(7101, 7102, 7103))
    args = parser.parse_args()
    nodes = {name: f"127.0.0.1:{port}" for name, port in zip("abc", args.peer_ports, strict=True)}
    node = concur.aio.embed(args.name, nodes, directory=f"users-{args.name}", timeout_s=30)
    app = create_app(node, UserV1 if args.version == 1 else UserV2)
    uvicorn.run(app, port=args.port or 8101 + "abc".index(args.name), access_log=False)


if __name__ == "__main__":
    main()
