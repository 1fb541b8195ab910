"""The blocking client."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from types import TracebackType
from typing import Any, Unpack

from . import _results
from ._client import _captured, _features, _limits
from ._core import ROUNDS, Core
from ._client._options import AddOptions, Duration
from ._nodes import Tls, Topology, addresses, with_tls
from ._connection._lending import lending_loop
from ._connection._protocol import Word, to_text
from ._results import Then
from ._wire import BlockingWire
from .jobs import End, Job
from .records import Binding, DeadLetter, FailedAttempt, Limit, Missed, PauseDirection, Policy, Schedule


class Disque:
    """A cluster of disque servers, or one server.

    >>> disque = Disque("queue-1:7711,queue-2:7711")
    >>> disque.add("emails", "welcome alice", delay=60)

    It talks to the node that serves best and finds another when that one dies or leaves. Threads may share it.
    Durations are seconds, and job options also take a `timedelta`. `add` never sends a job twice.
    """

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
        """`rounds`: how often all nodes are tried before `Unreachable`. `refresh`: how often they are asked for each other.

        `pool_size`: concurrent calls are pipelined over this many connections. `tls`: a CA and a client certificate.
        """
        self._wire = BlockingWire(connect_timeout, reply_timeout)
        topology = nodes if isinstance(nodes, Topology) else Topology(with_tls(addresses(nodes), tls))
        self._core = Core(self._wire, topology, reply_timeout, rounds, refresh, pool_size)
        self._run = self._wire.run

    def add(
        self, queue: str, body: str | bytes, *, timeout: float = 5.0, **options: Unpack[AddOptions]
    ) -> str:
        """Adds a job and returns its ID.

        `timeout`: how long the copies on other nodes may take. `delay`: the job waits before it is delivered. `at`: or until this time. `retry`: a job
        that is not acknowledged is delivered again after so long; 0 is never. `ttl`: it lives at most so long. `replicate`: on
        how many nodes it is. `max_len`: refuse it if the queue has so many. `asynchronous`: do not wait for copies. `sync`:
        wait until all copies are on disk. `attributes`: texts beside the body.

        `key`: there is only one job with this key in the queue until it is over, or for `window` seconds; adding another one returns
        its ID. `replace`: take its place, or run after it if a worker has it; raises `Refused` where neither is possible.
        `max_wait`, with `replace`: it is due at most so long after the first job of an unbroken series of replacements was added.
        `keep`: the nodes remember for so long how it ended; see `wait`.

        `rerun`, with a `key`: a run follows this call, even if the key's job is already running. The runs of a key do not overlap.

        `priority`: higher numbers go first. `group`: workers do the jobs of a group one after the other, in the order of adding.
        `barrier`: the job waits until all earlier jobs of its group have ended, even where the queue runs them in parallel.

        `cost`: what each delivery takes from a `cost-rate`, such as a number of tokens; 1 by default.

        `after`: a list of job IDs, of any queues. The job waits until they have ended, however they end.
        `if_succeeded`: it is dead-lettered unless all of them have succeeded.

        `max_deliveries` and `backoff` override the queue's policy: the job is dead-lettered after so many failed attempts, and
        waits between them for a delay that doubles within `(first, longest)`.

        `prepared`: the job is held back until `enqueue`. After so long, a status check appears in `QUEUE.check`; see `prepared`.

        The call ends after `timeout` and the client's `reply_timeout` together, unless the client has more `rounds` than by default.
        After `ReplyLost` nobody knows whether the job was added. A job with a key is sent again instead.
        """
        return self._run(self._core.add(queue, body, timeout, options))

    @lending_loop()
    def fetch(
        self, *queues: str, count: int = 1, timeout: float | None = 5.0, lease: float | None = None
    ) -> list[Job]:
        """Up to `count` jobs of the first queue that has any. Waits for one; `None` is for ever, 0 not at all.

        `lease`: how long you need at most, instead of the job's `retry`.
        """
        return self._run(self._core.fetch(queues, count, timeout, lease))

    def ack(self, *ids: str, token: int = 0) -> int:
        """The jobs are done. How many of them the node knew. With the `token` of one job: raises `Stale` for a late worker of a group."""
        return self._run(self._core.ack(ids, token))

    def complete(self, id: str, result: str | bytes, *, token: int = 0) -> int:
        """The job is done, and this came out. Who waits for it gets it from any node."""
        return self._run(self._core.ack([id], token, result))

    def chain(self, id: str, successor: Then, *, token: int = 0) -> str:
        """Acknowledges a job and adds its successor, in one atomic step. Returns the successor's ID."""
        return self._run(self._core.chain(id, token, _results.encode(successor.result), successor))

    @lending_loop()
    def wait(self, *ids: str, timeout: float = 30.0) -> list[End]:
        """Waits until all these jobs have ended. What must be remembered for longer than a minute was added with `keep`."""
        return self._run(self._core.wait(ids, timeout))

    @lending_loop()
    def call(self, queue: str, body: str | bytes, *, timeout: float = 30.0, **options: Unpack[AddOptions]) -> bytes | None:
        """Adds a job, with the options of `add`, and waits for what its worker returns. `None` if that is nothing.

        Raises `TimeoutError` if the job has not ended in time, and `JobFailed` if the job is dead-lettered, expires, is cancelled or is lost.
        """
        return self._run(self._core.call(queue, body, timeout, options))

    def cancel(self, *ids: str) -> int:
        """Ends jobs wherever they are; their workers learn of it when they ask for more time."""
        count, others = _captured.divert("CANCEL", ids)
        return count + self._run(self._core.on_jobs("CANCEL", others))

    def fast_ack(self, *ids: str) -> int:
        """The same with fewer messages between nodes; during failures jobs may be delivered again."""
        return self._run(self._core.on_jobs("FASTACK", ids))

    def nack(self, *ids: str, delay: float | None = None, reason: str | None = None, dead: bool = False, token: int = 0) -> int:
        """Gives jobs back that could not be done.

        `dead`: no other try will help.
        """
        return self._run(self._core.nack(ids, delay, reason, dead, token))

    def snooze(self, *ids: str, delay: Duration = 0, reason: str | None = None, token: int = 0) -> int:
        """Give jobs back without counting a failure towards `max_deliveries`."""
        return self._run(self._core.snooze(ids, delay, reason, token))

    def working(self, id: str, lease: float | None = None, *, progress: str | None = None) -> float:
        """Asks for more time for a job, `lease` seconds or its `retry`; how many there are now. 0 if it is delivered only once.

        `progress`: up to 1,024 bytes that `show` reports until the attempt ends.
        """
        return self._run(self._core.working(id, lease, progress=progress))

    def enqueue(self, *ids: str) -> int:
        """Queues jobs now, whatever they wait for."""
        count, others = _captured.divert("ENQUEUE", ids)
        return count + self._run(self._core.on_jobs("ENQUEUE", others))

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
        """How many jobs of a queue and its partitions wait in the cluster. Raises `Refused` with the code `PARTIAL` while a node does not answer."""
        return self._run(self._core.length(queue))

    def add_many(
        self,
        queue: str,
        bodies: Iterable[str | bytes],
        *,
        keys: Iterable[str | bytes] | None = None,
        costs: Iterable[int] | None = None,
        timeout: float = 5.0,
        **options: Unpack[AddOptions],
    ) -> list[str]:
        """ADDJOBS: adds up to 10,000 jobs, all or none, and returns their IDs. It takes the options of `add` except `key`.

        With `keys`, one for each body, it adds only the jobs that are missing, so it is safe to repeat within `window`.
        `costs` has a `cost` for each body.
        """
        return self._run(_features.add_many(self._core, queue, bodies, keys, costs, timeout, options))

    @contextmanager
    def prepared(
        self, queue: str, body: str | bytes, *, check_after: float = 30.0, timeout: float = 5.0, **options: Unpack[AddOptions]
    ) -> Iterator[str]:
        """Adds a job that is queued when the block ends, and cancelled if the block raises. Yields its ID.

        Put a database transaction inside. If the process dies or is interrupted there, a status check appears in
        `QUEUE.check` after `check_after` seconds, so the transaction must be shorter than that. `CommitUnconfirmed` says
        that the transaction has committed, but that the job may not run.
        """
        id = self._run(_features.prepare(self._core, queue, body, check_after, timeout, options))
        try:
            yield id
        except Exception:
            self._run(_features.roll_back(self._core, id))
            raise
        self._run(_features.commit(self._core, id))

    def set_schedule(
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
        self._run(_features.set_schedule(self._core, name, queue, body, cron, every, tz, missed, options))

    def schedule(self, name: str) -> Schedule | None:
        """CRON GET."""
        return self._run(_features.schedule(self._core, name))

    def schedules(self) -> list[Schedule]:
        """CRON LIST."""
        return self._run(_features.schedules(self._core))

    def pause_schedule(self, name: str) -> None:
        """CRON PAUSE."""
        self._run(self._core.command(["CRON", "PAUSE", name], repeatable=True))

    def resume_schedule(self, name: str) -> None:
        """CRON RESUME."""
        self._run(self._core.command(["CRON", "RESUME", name], repeatable=True))

    def run_schedule(self, name: str) -> str:
        """CRON RUN: adds the schedule's job now, and returns its ID."""
        return to_text(self._run(self._core.command(["CRON", "RUN", name])))

    def delete_schedule(self, name: str) -> bool:
        """CRON DEL. Returns whether the schedule existed."""
        return bool(self._run(self._core.command(["CRON", "DEL", name], repeatable=True)))

    def set_policy(self, queue: str, **policy: Unpack[Policy]) -> None:
        """QCONF SET, for all nodes. A name that ends with `*` is a prefix."""
        self._run(_features.set_policy(self._core, queue, policy))

    def policy(self, queue: str) -> dict[str, str]:
        """QCONF GET: the values in effect, as the server writes them."""
        return self._run(_features.policy(self._core, queue))

    def delete_policy(self, queue: str, *fields: str) -> int:
        """QCONF DEL: resets these fields, or all if none is named. Returns how many were set."""
        return self._run(_features.delete_policy(self._core, queue, fields))

    def pause_for(self, queue: str, duration: Duration, *, direction: PauseDirection = "out") -> None:
        """PAUSE … FOR: stops deliveries on all nodes for so long. A pause that ends later stays, and 0 does nothing."""
        self._run(_features.pause_for(self._core, queue, duration, direction))

    def take_limit(self, name: str, *, cost: int = 1, within: Duration = 0) -> float:
        """LIMIT TAKE: reserves a call outside a job, and returns the seconds to wait before it.

        If that is longer than `within`, it reserves nothing and raises `Limited`. It is not resent after `ReplyLost`.
        """
        return self._run(_limits.take(self._core, name, cost, within))

    def charge_limit(self, name: str, amount: int) -> None:
        """LIMIT CHARGE: adds to the cost that was used, or refunds if negative. It is not resent after `ReplyLost`."""
        self._run(_limits.charge(self._core, name, amount))

    def limit(self, name: str) -> Limit | None:
        """LIMIT GET: a limit's values and use. None for a name without a limit."""
        return self._run(_limits.get(self._core, name))

    def bind(self, topic: str, queue: str, *, where: str | None = None) -> None:
        """QBIND: `queue` gets each job that is added to `topic` and that matches `where`."""
        self._run(_features.bind(self._core, topic, queue, where))

    def unbind(self, topic: str, queue: str) -> bool:
        """QUNBIND. Returns whether the binding existed."""
        return bool(self._run(self._core.command(["QUNBIND", topic, queue], repeatable=True)))

    def bindings(self, topic: str | None = None) -> list[Binding]:
        """QBINDINGS."""
        return self._run(_features.bindings(self._core, topic))

    def history(self, id: str) -> list[FailedAttempt] | None:
        """The first and the last four failures of a job or dead letter, oldest first. None if no reachable node knows it."""
        return self._run(_features.history(self._core, id))

    def dead_letters(self, queue: str, *, count: int = 100) -> list[DeadLetter]:
        """The newest jobs that failed in `queue` or its partitions, from all reachable nodes. A name that ends with `*` is a prefix."""
        return self._run(_features.dead_letters(self._core, queue, count))

    def redrive(self, queue: str, *, find: str | None = None) -> int:
        """Sends the dead letters of `queue` and its partitions back, and returns their number.

        `find` selects by ID, or by text in the attributes, the last error or the start of the body.
        A name that ends with `*` is a prefix.
        """
        return self._run(_features.redrive(self._core, queue, find))

    def command(self, *words: Word) -> Any:
        """Sends any command, once, and returns the reply as the server sends it."""
        return self._run(self._core.command(words, exclusive=True))

    def close(self) -> None:
        """Closes all connections."""
        self._core.pool.close()

    def __enter__(self) -> Disque:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
