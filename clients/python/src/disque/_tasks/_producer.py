"""The clients with which tasks are enqueued: the one that their worker makes, and one of the other kind."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any, NamedTuple

from .. import _async_client as aio
from .. import client
from .._client import _features
from .._client._options import Duration, add_timeout
from .._client._plan import Plan
from .._connection import _deadline
from .._connection._protocol import Call
from .._core import Core
from . import _capture
from ._capture import Runnable, UntilCommit

#: The server's window for the keys of a batch, in seconds.
BATCH_WINDOW = 3 * 3600
#: They tell the server that a plain ENQUEUE is no repeated commit, and that nobody answers status checks.
PREPARED_ATTRIBUTES = {"disque-commit": "prepared", "disque-checks": "none"}

#: One key for each job of a batch, if it has any.
Keys = Iterable[str] | None


class Jobs(NamedTuple):
    """The jobs of one `enqueue_many`."""

    bodies: Sequence[str]
    costs: Sequence[int] | None = None


class Prepared(NamedTuple):
    """A prepared job, and the functions that resolve it, given its ID."""

    id: str
    commit: Callable[[str], object]
    cancel: Callable[[str], object]


def deadline(enqueue_timeout: Duration | None, waiting: float = 0.0) -> AbstractContextManager[None]:
    """The one deadline of a call for a task, which may also be `waiting` so many seconds for its job.

    A capture runs the code of tasks within such a call, so there is none then.
    """
    timeout = add_timeout(enqueue_timeout)
    return _deadline.within(timeout + max(0, waiting) if timeout and not _capture.active else 0, is_of_task=True)


class Producer:
    """Enqueues tasks through a blocking or an asyncio client.

    It takes no lock, so it is safe across a fork. Clients connect on first use, so a spare one costs nothing.
    """

    def __init__(self, open: Callable[[], Any]) -> None:
        self._open = open
        self._clients: dict[type | None, Any] = {}

    def blocking(self) -> client.Disque:
        return self._client(client.Disque)

    def asyncio(self) -> aio.Disque:
        return self._client(aio.Disque)

    @contextmanager
    def with_new_clients(self) -> Iterator[None]:
        """Set the clients aside within the block. An asyncio client's connections end with their event loop."""
        previous, self._clients = self._clients, {}
        try:
            yield
        finally:
            temporary, self._clients = self._clients, previous
            for each in temporary.values():
                if isinstance(each, client.Disque):
                    each.close()

    def add(self, task: Runnable, queue: str, body: str, options: Mapping[str, Any], label: str = "") -> str:
        """`label` becomes part of the key with which the job can be sent again."""
        if capture := _capture.active:
            id = capture._add(task, queue, body, options)
            if capture._eager:
                capture.run()
            return id
        blocking = self.blocking()
        return blocking._run(_add(blocking._core, queue, body, options, label))

    async def aadd(self, task: Runnable, queue: str, body: str, options: Mapping[str, Any]) -> str:
        if capture := _capture.active:
            id = capture._add(task, queue, body, options)
            if capture._eager:
                await capture.arun()
            return id
        client = self.asyncio()
        return await client._run(_add(client._core, queue, body, options, ""))

    def add_many(self, task: Runnable, queue: str, jobs: Jobs, keys: Keys, options: Mapping[str, Any]) -> list[str]:
        if not (capture := _capture.active):
            return self.blocking().add_many(queue, jobs.bodies, keys=keys, costs=jobs.costs, **options)
        captured = _captured_jobs(jobs, keys, options)
        if not getattr(task, "_chunking", None):
            return [self.add(task, queue, *job) for job in captured]
        ids = [capture._add(task, queue, *job) for job in captured]
        if capture._eager:
            capture.run()
        return ids

    async def aadd_many(
        self, task: Runnable, queue: str, jobs: Jobs, keys: Keys, options: Mapping[str, Any]
    ) -> list[str]:
        if not (capture := _capture.active):
            return await self.asyncio().add_many(queue, jobs.bodies, keys=keys, costs=jobs.costs, **options)
        captured = _captured_jobs(jobs, keys, options)
        if not getattr(task, "_chunking", None):
            return [await self.aadd(task, queue, *job) for job in captured]
        ids = [capture._add(task, queue, *job) for job in captured]
        if capture._eager:
            await capture.arun()
        return ids

    def prepare(self, task: Runnable, queue: str, body: str, options: Mapping[str, Any]) -> Prepared:
        """Add a job that waits for its commit, and gets no status check."""
        options = {**options, "prepared": UntilCommit(3600), "attributes": PREPARED_ATTRIBUTES}
        if capture := _capture.active:
            return Prepared(capture._add(task, queue, body, options), capture._commit, capture._cancel)
        return self._prepared(self.add(task, queue, body, options), options)

    def _prepared(self, id: str, options: Mapping[str, Any]) -> Prepared:
        blocking = self.blocking()

        def run(call: Call[object]) -> None:
            with deadline(options.get("timeout")):
                blocking._run(call)

        core = blocking._core
        return Prepared(id, lambda id: run(_features.commit(core, id)), lambda id: run(core.on_jobs("CANCEL", [id])))

    def _client[C: (client.Disque, aio.Disque)](self, kind: type[C]) -> C:
        own = self._clients.get(None) or self._clients.setdefault(None, self._open())
        if isinstance(own, kind):
            return own
        if kind not in self._clients:
            pool = own._core.pool
            other = kind(
                pool.topology,
                connect_timeout=pool.wire.connect_timeout,
                reply_timeout=pool.reply_timeout,
                rounds=pool.rounds,
                refresh=pool.refresh,
                pool_size=pool.connections,
            )
            self._clients.setdefault(kind, other)
        found: C = self._clients[kind]
        return found


def _captured_jobs(jobs: Jobs, keys: Keys, options: Mapping[str, Any]) -> list[tuple[str, Mapping[str, Any]]]:
    """The body and the options of each job of a batch."""
    each = [{**options, "cost": cost} for cost in jobs.costs] if jobs.costs else [options] * len(jobs.bodies)
    if keys is not None:
        window = BATCH_WINDOW if options.get("window") is None else options["window"]
        pairs = zip(each, _features.keys_for(jobs.bodies, keys), strict=True)
        each = [{**own, "key": key, "window": window} for own, key in pairs]
    return list(zip(jobs.bodies, each, strict=True))


def _add(core: Core, queue: str, body: str, options: Mapping[str, Any], label: str) -> Call[str]:
    plan: Any = Plan.of(options)
    return core.add(queue, body, plan.get("timeout"), plan, label)
