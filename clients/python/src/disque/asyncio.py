"""The same for asyncio: `Disque` and `Worker` with coroutines."""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import ExitStack
from types import TracebackType
from typing import TYPE_CHECKING, Any, TypeVar

import redis
from redis.asyncio import Connection, SSLConnection
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff

from . import _fork, _handlers
from ._core import AddOptions, Address, Call, ConnectionFailed, Core, Word
from ._work import FIRST_RENEWAL, WAIT, Functions, GiveUp, TryAgain, log, next_pause, reason
from .errors import AccessDenied, Cancelled, DisqueError, NoSuchJob, TooLate, Unsupported
from .jobs import End, Job

__all__ = ["Disque", "GiveUp", "Job", "TryAgain", "Worker"]

if TYPE_CHECKING:
    # In `typing` since Python 3.11.
    from typing_extensions import Unpack

T = TypeVar("T")


class _Wire:
    def __init__(self, connect_timeout: float) -> None:
        self.connect_timeout = connect_timeout

    async def open(self, address: Address) -> Connection:
        kind = SSLConnection if address.tls else Connection
        connection = kind(
            host=address.host,
            port=address.port,
            username=address.username,
            password=address.password,
            socket_connect_timeout=self.connect_timeout,
            socket_timeout=None,
            retry=Retry(NoBackoff(), 0),
            protocol=2,
            **address.tls_arguments(),
        )
        try:
            await asyncio.wait_for(connection.connect(), self.connect_timeout)  # type: ignore[no-untyped-call]
        except (redis.AuthenticationError, redis.ResponseError):
            raise
        except (redis.RedisError, OSError, asyncio.TimeoutError) as error:
            raise ConnectionFailed(str(error) or "no answer in time") from None
        return connection

    async def ask(self, connection: Connection, words: Sequence[Word], limit: float) -> Any:
        try:
            await connection.send_command(*words)
            return await asyncio.wait_for(connection.read_response(), limit)
        except (redis.BusyLoadingError, redis.AuthenticationError):
            raise
        except asyncio.TimeoutError:
            raise ConnectionFailed(f"no reply in {limit:g} s") from None
        except (redis.ConnectionError, redis.TimeoutError, OSError) as error:
            raise ConnectionFailed(str(error)) from None

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def is_stale(self, connection: Connection) -> bool:
        reader = getattr(connection, "_reader", None)
        return reader is None or reader.at_eof() or reader.exception() is not None

    def drop(self, connection: Connection) -> None:
        # Without waiting, which a task that is cancelled cannot.
        writer = getattr(connection, "_writer", None)
        if writer is not None:
            writer.close()
            connection._reader = connection._writer = None


class Disque:
    """As `disque.Disque`, with coroutines. Tasks may share it: each call has a connection of its own."""

    def __init__(
        self,
        nodes: str | Iterable[str] = "localhost:7711",
        *,
        connect_timeout: float = 3.0,
        reply_timeout: float = 5.0,
        rounds: int = 6,
        refresh: float = 10.0,
    ) -> None:
        """`rounds`: how often all nodes are tried before `Unreachable`. `refresh`: how often they are asked for each other."""
        self._wire = _Wire(connect_timeout)
        self._core = Core(self._wire, nodes, reply_timeout, rounds, refresh)

    async def _run(self, call: Call[T]) -> T:
        try:
            step = next(call)
            while True:
                name, *arguments = step
                try:
                    outcome = await getattr(self._wire, name)(*arguments)
                except BaseException as error:
                    step = call.throw(error)
                else:
                    step = call.send(outcome)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]

    async def add(
        self, queue: str, body: str | bytes, *, timeout: float = 5.0, **options: Unpack[AddOptions]
    ) -> str:
        """Adds a job and returns its ID; see `disque.Disque.add`."""
        return await self._run(self._core.add(queue, body, timeout, **options))

    async def fetch(
        self, *queues: str, count: int = 1, timeout: float | None = 5.0, lease: float | None = None
    ) -> list[Job]:
        """Up to `count` jobs of the first queue that has any. Waits for one; `None` is for ever, 0 not at all.

        `lease`: how long you need at most, instead of the job's `retry`. Servers before 0.2.0 refuse it.
        """
        return await self._run(self._core.fetch(queues, count, timeout, lease))

    async def ack(self, *ids: str, token: int = 0) -> int:
        """The jobs are done. How many of them the node knew. With the `token` of one job: raises `Stale` for a late worker."""
        return await self._run(self._core.ack(ids, token))

    async def complete(self, id: str, result: str | bytes, *, token: int = 0) -> int:
        """The job is done, and this came out. Who waits for it gets it from any node."""
        return await self._run(self._core.ack([id], token, result))

    async def wait(self, *ids: str, timeout: float = 30.0) -> list[End]:
        """Waits until all these jobs have ended. What must be remembered for longer than a minute was added with `keep`."""
        return await self._run(self._core.wait(ids, timeout))

    async def call(self, queue: str, body: str | bytes, *, timeout: float = 30.0, **options: Unpack[AddOptions]) -> bytes | None:
        """Adds a job, with the options of `add`, and waits for what its worker returns. `None` if nothing came in time."""
        return await self._run(self._core.call(queue, body, timeout, options))

    async def cancel(self, *ids: str) -> int:
        """Ends jobs wherever they are; their workers learn of it when they ask for more time."""
        return await self._run(self._core.on_jobs("CANCEL", ids))

    async def fast_ack(self, *ids: str) -> int:
        """The same with fewer messages between nodes; during failures jobs may be delivered again."""
        return await self._run(self._core.on_jobs("FASTACK", ids))

    async def nack(self, *ids: str, delay: float | None = None, reason: str | None = None, dead: bool = False, token: int = 0) -> int:
        """Gives jobs back that could not be done; see `disque.Disque.nack`."""
        return await self._run(self._core.nack(ids, delay, reason, dead, token))

    async def working(self, id: str, lease: float | None = None) -> float:
        """Asks for more time for a job, `lease` seconds or its `retry`; how many there are now. 0 if it is delivered only once."""
        return await self._run(self._core.working(id, lease))

    async def enqueue(self, *ids: str) -> int:
        """Queues jobs now, whatever they wait for."""
        return await self._run(self._core.on_jobs("ENQUEUE", ids))

    async def delete(self, *ids: str) -> int:
        """Deletes jobs from one node, without telling the others."""
        return await self._run(self._core.on_jobs("DELJOB", ids))

    async def show(self, id: str) -> dict[str, Any] | None:
        """All that a node knows about a job."""
        return await self._run(self._core.fields(["SHOW", id]))

    async def queue(self, name: str) -> dict[str, Any] | None:
        """All that a node knows about a queue."""
        return await self._run(self._core.fields(["QSTAT", name]))

    async def length(self, queue: str) -> int:
        """How many jobs of a queue wait on one node."""
        return int(await self._run(self._core.command(["QLEN", queue], repeatable=True)))

    async def command(self, *words: Word) -> Any:
        """Sends any command, once, and returns the reply as the server sends it."""
        return await self._run(self._core.command(words))

    async def close(self) -> None:
        """Closes all connections."""
        self._core.close()

    async def __aenter__(self) -> Disque:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()


class Worker(Functions[Callable[[Job], Awaitable[Any]]]):
    """As `disque.Worker`, with coroutines in tasks."""

    def __init__(
        self,
        nodes: str | Iterable[str] = "localhost:7711",
        *,
        tasks: int = 100,
        grace: float = 30.0,
        client: Callable[[], Disque] | None = None,
    ) -> None:
        """`client`: makes the client, if it needs more options than `nodes`."""
        super().__init__()
        self.tasks = tasks
        self.grace = grace
        self._open = client or (lambda: Disque(nodes))
        self._stopping = asyncio.Event()
        self._failure: BaseException | None = None
        _fork.reset_in_child(self)

    def _after_fork(self) -> None:
        # The event may be bound to the parent's event loop.
        self._stopping = asyncio.Event()
        self._failure = None

    def stop(self) -> None:
        """Ends `run`."""
        self._stopping.set()

    async def run(self) -> None:
        """Works until it is stopped, by `stop`, SIGTERM or SIGINT."""
        self._queues()
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            try:
                loop.add_signal_handler(number, self.stop)
                _fork.reset_signal_in_child(number, wakes_loop=True)
            except (NotImplementedError, RuntimeError, ValueError):
                pass  # not the main thread, or a system without signals
        async with self._open() as disque:
            tasks = [asyncio.create_task(self._loop(disque)) for _ in range(self.tasks)]
            await self._stopping.wait()
            # Tasks that wait for jobs must have ended, or they would take what is given back.
            _, late = await asyncio.wait(tasks, timeout=max(self.grace, WAIT + 0.5))
            for task in late:
                task.cancel()  # which gives its job back
            await asyncio.gather(*tasks, return_exceptions=True)
        if self._failure:
            raise self._failure

    async def _loop(self, disque: Disque) -> None:
        queues = self._queues()
        failures = 0
        while not self._stopping.is_set():
            if failures:
                await asyncio.sleep(next_pause(failures))
            try:
                jobs = await disque.fetch(*queues, timeout=WAIT)
            except AccessDenied as error:
                self._failure = error
                return self.stop()
            except DisqueError as error:
                log.warning("no jobs can be fetched: %s", error)
                failures += 1
                continue
            if jobs and self._stopping.is_set():
                await disque.enqueue(*(job.id for job in jobs))
                return
            for job in jobs:
                renewal = asyncio.create_task(_renew(disque, job))
                try:
                    failures = 0 if await self._do(disque, job) else failures + 1
                except DisqueError as error:
                    log.warning("job %s may be delivered again, since its end could not be told: %s", job.id, error)
                except asyncio.CancelledError:
                    log.warning("job %s is given back, since its function did not end in time", job.id)
                    await disque.nack(job.id, token=job.token)
                    raise
                finally:
                    renewal.cancel()

    async def _do(self, disque: Disque, job: Job) -> bool:
        """Whether the function did it."""
        try:
            with ExitStack() as stack:
                for hook in self._around:
                    stack.enter_context(hook(job))
                result = await _handlers.resolve(self.by_queue[job.queue](job))
        except TryAgain as again:
            await disque.nack(job.id, delay=again.delay, reason=str(again) or None, token=job.token)
            return True
        except GiveUp as end:
            log.error("job %s of %s is given up: %s", job.id, job.queue, end)
            try:
                await disque.nack(job.id, dead=True, reason=reason(end), token=job.token)
            except Unsupported:
                await disque.add(f"{job.queue}.dead", job.body, attributes=job.attributes)
                await disque.ack(job.id, token=job.token)
            return True
        except Exception as error:
            log.exception("job %s of %s failed at attempt %d", job.id, job.queue, job.attempt)
            await disque.nack(job.id, reason=reason(error), token=job.token)
            return False
        if isinstance(result, (str, bytes)):
            await disque.complete(job.id, result, token=job.token)
        else:
            await disque.ack(job.id, token=job.token)
        return True


async def _renew(disque: Disque, job: Job) -> None:
    """Renews the lease of a job until it is cancelled."""
    pause = FIRST_RENEWAL
    while pause:
        await asyncio.sleep(pause)
        try:
            # Half of the lease is left for tries that fail. A job that is delivered once has none.
            pause = await disque.working(job.id) / 2
        except (Cancelled, NoSuchJob, TooLate) as error:
            return log.warning("the lease of job %s is not renewed any more: %s", job.id, error)
        except DisqueError as error:
            log.warning("the lease of job %s could not be renewed: %s", job.id, error)
            pause = 1.0
