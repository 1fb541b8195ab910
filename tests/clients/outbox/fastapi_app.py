"""A shop with an outbox. express_app.mjs has the same routes and tasks, and shop.py starts both."""

import asyncio
import os
import time
import uuid
from datetime import datetime

import disque
import disque.asyncio
from disque.sqlalchemy import Outbox
from fastapi import FastAPI
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

URL, NODES = os.environ["DATABASE_URL"], os.environ["NODES"].split(",")
IS_ASYNC = "+asyncpg" in URL or "+aiosqlite" in URL


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    name: Mapped[str] = mapped_column(primary_key=True)


#: The settings that an application needs behind PgBouncer in transaction mode.
BEHIND_POOLER = {
    "postgresql+psycopg": {"prepare_threshold": None},
    "postgresql+asyncpg": {
        "statement_cache_size": 0,
        "prepared_statement_cache_size": 0,
        "prepared_statement_name_func": lambda: f"__asyncpg_{uuid.uuid4()}__",
    },
}
connect_args = BEHIND_POOLER.get(URL.partition(":")[0], {}) if os.environ.get("POOLER") else {}
# With a single connection, a sender that kept it while sending would block all transactions.
engine = (create_async_engine if IS_ASYNC else create_engine)(
    URL, pool_size=1, max_overflow=0, connect_args=connect_args
)
worker = (disque.asyncio.Worker if "asyncio" in os.environ["KIND"] else disque.Worker)(NODES)
outbox = None if os.environ.get("WITHOUT_OUTBOX") else Outbox(worker, engine, Base.metadata, poll=0.05)
app = FastAPI()


def record(file, line):
    with open(os.path.join(os.environ["SHOP"], file), "a") as lines:
        lines.write(f"{line}\n")


worker.on_start(lambda: record("started", os.getpid()))
worker.on("idle")(print)


@worker.task
async def ship(name: str):
    record("shipped", name)


def task_of(call):
    task = ship if call["queue"] == "ship" else disque.Worker(NODES).task(queue=call["queue"])(ship.function)
    options = call["options"]
    if "at" in options:
        options["at"] = datetime.fromisoformat(options["at"])
    if "after" in options:
        task = task.after(map(task.handle, options.pop("after")), only_if_succeeded=True)
    return task.using(**options)


def order(request: dict):
    with Session(engine) as session:
        for call in request["calls"]:
            session.add(Order(name=call["name"]))
            outbox.enqueue(session, task_of(call), call["name"])
        time.sleep(request["hold"])
        getattr(session, request["end"])()


async def aorder(request: dict):
    async with AsyncSession(engine) as session:
        for call in request["calls"]:
            session.add(Order(name=call["name"]))
            await outbox.aenqueue(session, task_of(call), call["name"])
        await asyncio.sleep(request["hold"])
        await getattr(session, request["end"])()


app.post("/orders")(aorder if IS_ASYNC else order)


@app.post("/flush")
async def flush():
    await outbox.aflush()


@app.post("/migrate")
async def migrate():
    if not IS_ASYNC:
        return Base.metadata.create_all(engine)
    async with engine.begin() as connection:
        await connection.run_sync(Base.metadata.create_all)
