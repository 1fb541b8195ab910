"""The asyncio client, which `disque.asyncio` exports."""

from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from types import TracebackType
from typing import Any, Unpack

from . import _results
from ._async_wire import AsyncWire
from ._client import _captured, _features, _limits
from ._client._options import AddOptions, Duration
from ._connection._protocol import Word, to_text
from ._core import ROUNDS, Core
from ._loops import LoopCores
from ._nodes import Tls, Topology, addresses, with_tls
from ._results import Then
from .jobs import End, Job
from .records import Binding, DeadLetter, FailedAttempt, Limit, Missed, PauseDirection, Policy, Schedule


class Disque:
    """As `disque.Disque`, with coroutines. Tasks may share it, in any number of event loops."""

    def __init__(
        self,
        nodes: str | Iterable[str] | Topology = "localhost:7711",
        *,
        connect_timeout: float = 3.0,
        reply_timeout: float = 5.0,
        rounds: int = ROUNDS,
        refresh: float = 10.0,
        pool_size: int = 8,
        tls: Tls | None = None,
    ) -> None:
        """`rounds`: how often all nodes are tried before `Unreachable`.

        `refresh`: how often they are asked for each other.
        `pool_size`: concurrent calls are pipelined over this many connections. `tls`: a CA and a client certificate.
        """
        self._wire = AsyncWire(connect_timeout)
        topology = nodes if isinstance(nodes, Topology) else Topology(with_tls(addresses(nodes), tls))
        self._cores = LoopCores(Core(self._wire, topology, reply_timeout, rounds, refresh, pool_size))
        self._run = self._wire.run

    @property
    def _core(self) -> Core:
        return self._cores.current()

    async def add(self, queue: str, body: str | bytes, *, timeout: float = 5.0, **options: Unpack[AddOptions]) -> str:
        """Adds a job and returns its ID; see `disque.Disque.add`."""
        return await self._run(self._core.add(queue, body, timeout, options))

    async def fetch(
        self, *queues: str, count: int = 1, timeout: float | None = 5.0, lease: float | None = None
    ) -> list[Job]:
        """Up to `count` jobs of the first queue that has any. Waits for one; `None` is for ever, 0 not at all.

        `lease`: how long you need at most, instead of the job's `retry`.
        """
        return await self._run(self._core.fetch(queues, count, timeout, lease))

    async def ack(self, *ids: str, token: int = 0) -> int:
        """Acknowledges jobs, and returns how many the node knew. A group refuses a late `token` with `Stale`."""
        return await self._run(self._core.ack(ids, token))

    async def complete(self, id: str, result: str | bytes, *, token: int = 0) -> int:
        """The job is done, and this came out. Who waits for it gets it from any node."""
        return await self._run(self._core.ack([id], token, result))

    async def chain(self, id: str, successor: Then, *, token: int = 0) -> str:
        """Acknowledges a job and adds its successor, in one atomic step. Returns the successor's ID."""
        return await self._run(self._core.chain(id, token, _results.encode(successor.result), successor))

    async def wait(self, *ids: str, timeout: float = 30.0) -> list[End]:
        """Waits until all these jobs have ended. An outcome lasts a minute, unless the job has `keep`."""
        return await self._run(self._core.wait(ids, timeout))

    async def call(
        self, queue: str, body: str | bytes, *, timeout: float = 30.0, **options: Unpack[AddOptions]
    ) -> bytes | None:
        """Adds a job, with the options of `add`, and waits for what its worker returns. `None` if nothing came in time.

        Raises `JobFailed` if the job is dead-lettered, expires or is cancelled.
        """
        return await self._run(self._core.call(queue, body, timeout, options))

    async def cancel(self, *ids: str) -> int:
        """Ends jobs wherever they are; their workers learn of it when they ask for more time."""
        count, others = _captured.divert("CANCEL", ids)
        return count + await self._run(self._core.on_jobs("CANCEL", others))

    async def fast_ack(self, *ids: str) -> int:
        """The same with fewer messages between nodes; during failures jobs may be delivered again."""
        return await self._run(self._core.on_jobs("FASTACK", ids))

    async def nack(
        self, *ids: str, delay: float | None = None, reason: str | None = None, dead: bool = False, token: int = 0
    ) -> int:
        """Gives jobs back that could not be done; see `disque.Disque.nack`."""
        return await self._run(self._core.nack(ids, delay, reason, dead, token))

    async def snooze(self, *ids: str, delay: Duration = 0, reason: str | None = None, token: int = 0) -> int:
        """Give jobs back without counting a failure; see `disque.Disque.snooze`."""
        return await self._run(self._core.snooze(ids, delay, reason, token))

    async def working(self, id: str, lease: float | None = None, *, progress: str | None = None) -> float:
        """Renews a job's lease by `lease` seconds or its `retry`, and returns them: 0 for an at-most-once job.

        `progress`: up to 1,024 bytes that `show` reports until the attempt ends.
        """
        return await self._run(self._core.working(id, lease, progress=progress))

    async def enqueue(self, *ids: str) -> int:
        """Queues jobs now, whatever they wait for."""
        count, others = _captured.divert("ENQUEUE", ids)
        return count + await self._run(self._core.on_jobs("ENQUEUE", others))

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
        """How many jobs of a queue and its partitions wait in the cluster."""
        return await self._run(self._core.length(queue))

    async def add_many(
        self,
        queue: str,
        bodies: Iterable[str | bytes],
        *,
        keys: Iterable[str | bytes] | None = None,
        costs: Iterable[int] | None = None,
        timeout: float = 5.0,
        **options: Unpack[AddOptions],
    ) -> list[str]:
        """ADDJOBS: adds up to 10,000 jobs, all or none, and returns their IDs. Options as for `add`, except `key`.

        With `keys`, one for each body, it adds only the jobs that are missing, so it is safe to repeat within `window`.
        `costs` has a `cost` for each body.
        """
        return await self._run(_features.add_many(self._core, queue, bodies, keys, costs, timeout, options))

    @asynccontextmanager
    async def prepared(
        self,
        queue: str,
        body: str | bytes,
        *,
        check_after: float = 30.0,
        timeout: float = 5.0,
        **options: Unpack[AddOptions],
    ) -> AsyncIterator[str]:
        """Adds a job that is queued when the block ends, and cancelled if the block raises. Yields its ID.

        Put a database transaction inside. If the process dies or is interrupted there, a status check appears in
        `QUEUE.check` after `check_after` seconds, so the transaction must be shorter than that.
        """
        id = await self._run(_features.prepare(self._core, queue, body, check_after, timeout, options))
        try:
            yield id
        except Exception:
            await self._run(_features.roll_back(self._core, id))
            raise
        await self._run(_features.commit(self._core, id))

    async def set_schedule(
        self,
        name: str,
        queue: str,
        body: str | bytes,
        *,
        cron: str | None = None,
        every: float | None = None,
        tz: str | None = None,
        missed: Missed | None = None,
        **options: Unpack[AddOptions],
    ) -> None:
        """CRON SET: creates or replaces a schedule. Give `cron`, such as `"0 9 * * mon-fri"`, or `every`."""
        await self._run(_features.set_schedule(self._core, name, queue, body, cron, every, tz, missed, options))

    async def schedule(self, name: str) -> Schedule | None:
        """CRON GET."""
        return await self._run(_features.schedule(self._core, name))

    async def schedules(self) -> list[Schedule]:
        """CRON LIST."""
        return await self._run(_features.schedules(self._core))

    async def pause_schedule(self, name: str) -> None:
        """CRON PAUSE."""
        await self._run(self._core.command(["CRON", "PAUSE", name], repeatable=True))

    async def resume_schedule(self, name: str) -> None:
        """CRON RESUME."""
        await self._run(self._core.command(["CRON", "RESUME", name], repeatable=True))

    async def run_schedule(self, name: str) -> str:
        """CRON RUN: adds the schedule's job now, and returns its ID."""
        return to_text(await self._run(self._core.command(["CRON", "RUN", name])))

    async def delete_schedule(self, name: str) -> bool:
        """CRON DEL. Returns whether the schedule existed."""
        return bool(await self._run(self._core.command(["CRON", "DEL", name], repeatable=True)))

    async def set_policy(self, queue: str, **policy: Unpack[Policy]) -> None:
        """QCONF SET, for all nodes. A name that ends with `*` is a prefix."""
        await self._run(_features.set_policy(self._core, queue, policy))

    async def policy(self, queue: str) -> dict[str, str]:
        """QCONF GET: the values in effect, as the server writes them."""
        return await self._run(_features.policy(self._core, queue))

    async def delete_policy(self, queue: str, *fields: str) -> int:
        """QCONF DEL: resets these fields, or all if none is named. Returns how many were set."""
        return await self._run(_features.delete_policy(self._core, queue, fields))

    async def pause_for(self, queue: str, duration: Duration, *, direction: PauseDirection = "out") -> None:
        """PAUSE … FOR: stops deliveries on all nodes for so long. A pause that ends later stays, and 0 does nothing."""
        await self._run(_features.pause_for(self._core, queue, duration, direction))

    async def take_limit(self, name: str, *, cost: int = 1, within: Duration = 0) -> float:
        """LIMIT TAKE: reserves a call outside a job, and returns the seconds to wait before it.

        If that is longer than `within`, it reserves nothing and raises `Limited`. It is not resent after `ReplyLost`.
        """
        return await self._run(_limits.take(self._core, name, cost, within))

    async def charge_limit(self, name: str, amount: int) -> None:
        """LIMIT CHARGE: adds to the cost that was used, or refunds if negative. It is not resent after `ReplyLost`."""
        await self._run(_limits.charge(self._core, name, amount))

    async def limit(self, name: str) -> Limit | None:
        """LIMIT GET: a limit's values and use. None for a name without a limit."""
        return await self._run(_limits.get(self._core, name))

    async def bind(self, topic: str, queue: str, *, where: str | None = None) -> None:
        """QBIND: `queue` gets each job that is added to `topic` and that matches `where`."""
        await self._run(_features.bind(self._core, topic, queue, where))

    async def unbind(self, topic: str, queue: str) -> bool:
        """QUNBIND. Returns whether the binding existed."""
        return bool(await self._run(self._core.command(["QUNBIND", topic, queue], repeatable=True)))

    async def bindings(self, topic: str | None = None) -> list[Binding]:
        """QBINDINGS."""
        return await self._run(_features.bindings(self._core, topic))

    async def history(self, id: str) -> list[FailedAttempt] | None:
        """The first and the last four failures of a job or dead letter, oldest first. None if it is unknown."""
        return await self._run(_features.history(self._core, id))

    async def dead_letters(self, queue: str, *, count: int = 100) -> list[DeadLetter]:
        """The newest jobs that failed in `queue` or its partitions, from all reachable nodes.

        A name that ends with `*` is a prefix.
        """
        return await self._run(_features.dead_letters(self._core, queue, count))

    async def redrive(self, queue: str, *, find: str | None = None) -> int:
        """Sends the dead letters of `queue` and its partitions back, and returns their number.

        `find` selects by ID, or by text in the attributes, the last error or the start of the body.
        A name that ends with `*` is a prefix.
        """
        return await self._run(_features.redrive(self._core, queue, find))

    async def command(self, *words: Word) -> Any:
        """Sends any command, once, and returns the reply as the server sends it."""
        return await self._run(self._core.command(words, exclusive=True))

    async def close(self) -> None:
        """Closes all connections."""
        self._cores.close()

    async def __aenter__(self) -> Disque:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()
