"""The blocking client."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from types import TracebackType
from typing import TYPE_CHECKING, Any, TypeVar

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from ._core import AddOptions, Address, Call, ConnectionFailed, Core, Word
from .jobs import End, Job

if TYPE_CHECKING:
    # In `typing` since Python 3.11.
    from typing_extensions import Unpack

T = TypeVar("T")


class _Wire:
    """Connections of redis-py, which are told not to repeat anything."""

    def __init__(self, connect_timeout: float, reply_timeout: float) -> None:
        self.connect_timeout = connect_timeout
        self.reply_timeout = reply_timeout

    def open(self, address: Address) -> redis.Connection:
        kind = redis.SSLConnection if address.tls else redis.Connection
        connection = kind(
            host=address.host,
            port=address.port,
            username=address.username,
            password=address.password,
            socket_connect_timeout=self.connect_timeout,
            socket_timeout=self.reply_timeout,
            retry=Retry(NoBackoff(), 0),
            protocol=2,
            **address.tls_arguments(),
        )
        try:
            connection.connect()  # type: ignore[no-untyped-call]
        except (redis.AuthenticationError, redis.ResponseError):
            raise
        except (redis.RedisError, OSError) as error:
            raise ConnectionFailed(str(error)) from None
        return connection

    def ask(self, connection: redis.Connection, words: Sequence[Word], limit: float) -> Any:
        try:
            connection.send_command(*words)  # type: ignore[no-untyped-call]
            if not connection.can_read(timeout=limit):
                raise ConnectionFailed(f"no reply in {limit:g} s")
            return connection.read_response()
        except (redis.BusyLoadingError, redis.AuthenticationError):
            raise
        except (redis.ConnectionError, redis.TimeoutError, OSError) as error:
            raise ConnectionFailed(str(error)) from None

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def is_stale(self, connection: redis.Connection) -> bool:
        # Nothing was asked, so what can be read is the end.
        try:
            return bool(connection.can_read(timeout=0))
        except (redis.RedisError, OSError):
            return True

    def drop(self, connection: redis.Connection) -> None:
        connection.disconnect()  # type: ignore[no-untyped-call]


class Disque:
    """A cluster of disque servers, or one server.

    >>> disque = Disque("queue-1:7711,queue-2:7711")
    >>> disque.add("emails", "welcome alice", delay=60)

    It talks to the node that serves best and finds another when that one dies or leaves. Threads may share it: each call has a
    connection of its own. Durations are seconds. `add` never sends a job twice.
    """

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
        self._wire = _Wire(connect_timeout, reply_timeout)
        self._core = Core(self._wire, nodes, reply_timeout, rounds, refresh)

    def _run(self, call: Call[T]) -> T:
        try:
            step = next(call)
            while True:
                name, *arguments = step
                try:
                    outcome = getattr(self._wire, name)(*arguments)
                except BaseException as error:
                    step = call.throw(error)
                else:
                    step = call.send(outcome)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]

    def add(
        self, queue: str, body: str | bytes, *, timeout: float = 5.0, **options: Unpack[AddOptions]
    ) -> str:
        """Adds a job and returns its ID.

        `timeout`: how long the copies on other nodes may take. `delay`: the job waits before it is delivered. `retry`: a job
        that is not acknowledged is delivered again after so long; 0 is never. `ttl`: it lives at most so long. `replicate`: on
        how many nodes it is. `max_len`: refuse it if the queue has so many. `asynchronous`: do not wait for copies. `sync`:
        wait until all copies are on disk. `attributes`: texts beside the body, which old servers leave out.

        `key`: there is only one job with this key in the queue until it is over, or for `window` seconds; adding another one returns
        its ID. `replace`: take its place, if no worker has it. `keep`: the nodes remember for so long how it ended; see `wait`.

        `priority`: higher numbers go first. `group`: workers do the jobs of a group one after the other, in the order of adding.

        After `ReplyLost` nobody knows whether the job was added. A job with a key is sent again instead.
        """
        return self._run(self._core.add(queue, body, timeout, **options))

    def fetch(
        self, *queues: str, count: int = 1, timeout: float | None = 5.0, lease: float | None = None
    ) -> list[Job]:
        """Up to `count` jobs of the first queue that has any. Waits for one; `None` is for ever, 0 not at all.

        `lease`: how long you need at most, instead of the job's `retry`. Servers before 0.2.0 refuse it.
        """
        return self._run(self._core.fetch(queues, count, timeout, lease))

    def ack(self, *ids: str, token: int = 0) -> int:
        """The jobs are done. How many of them the node knew. With the `token` of one job: raises `Stale` for a late worker."""
        return self._run(self._core.ack(ids, token))

    def complete(self, id: str, result: str | bytes, *, token: int = 0) -> int:
        """The job is done, and this came out. Who waits for it gets it from any node."""
        return self._run(self._core.ack([id], token, result))

    def wait(self, *ids: str, timeout: float = 30.0) -> list[End]:
        """Waits until all these jobs have ended. What must be remembered for longer than a minute was added with `keep`."""
        return self._run(self._core.wait(ids, timeout))

    def call(self, queue: str, body: str | bytes, *, timeout: float = 30.0, **options: Unpack[AddOptions]) -> bytes | None:
        """Adds a job, with the options of `add`, and waits for what its worker returns. `None` if nothing came in time."""
        return self._run(self._core.call(queue, body, timeout, options))

    def cancel(self, *ids: str) -> int:
        """Ends jobs wherever they are; their workers learn of it when they ask for more time."""
        return self._run(self._core.on_jobs("CANCEL", ids))

    def fast_ack(self, *ids: str) -> int:
        """The same with fewer messages between nodes; during failures jobs may be delivered again."""
        return self._run(self._core.on_jobs("FASTACK", ids))

    def nack(self, *ids: str, delay: float | None = None, reason: str | None = None, dead: bool = False, token: int = 0) -> int:
        """Gives jobs back that could not be done. Servers without these options deliver them again at once.

        `dead`: no other try will help; raises `Unsupported` if the server keeps no dead jobs.
        """
        return self._run(self._core.nack(ids, delay, reason, dead, token))

    def working(self, id: str, lease: float | None = None) -> float:
        """Asks for more time for a job, `lease` seconds or its `retry`; how many there are now. 0 if it is delivered only once."""
        return self._run(self._core.working(id, lease))

    def enqueue(self, *ids: str) -> int:
        """Queues jobs now, whatever they wait for."""
        return self._run(self._core.on_jobs("ENQUEUE", ids))

    def delete(self, *ids: str) -> int:
        """Deletes jobs from one node, without telling the others."""
        return self._run(self._core.on_jobs("DELJOB", ids))

    def show(self, id: str) -> dict[str, Any] | None:
        """All that a node knows about a job."""
        return self._run(self._core.fields(["SHOW", id]))

    def queue(self, name: str) -> dict[str, Any] | None:
        """All that a node knows about a queue."""
        return self._run(self._core.fields(["QSTAT", name]))

    def length(self, queue: str) -> int:
        """How many jobs of a queue wait on one node."""
        return int(self._run(self._core.command(["QLEN", queue], repeatable=True)))

    def command(self, *words: Word) -> Any:
        """Sends any command, once, and returns the reply as the server sends it."""
        return self._run(self._core.command(words))

    def close(self) -> None:
        """Closes all connections."""
        self._core.close()

    def __enter__(self) -> Disque:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
