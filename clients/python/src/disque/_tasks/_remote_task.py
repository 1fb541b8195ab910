"""A task whose function is in another program."""

import contextlib
from typing import Any, Unpack

from .. import _async_client as aio
from .. import _markers
from .._client import _partitioned
from .._results import exact_json
from .._value_types import decode_bytes, encode_bytes
from ..client import Disque
from ..handles import TaskHandle
from ..jobs import Job
from ..tasks import Task
from . import _batches, _partitions
from ._conversion import Direction
from ._producer import Producer
from ._task_options import UsingOptions


class RemoteTask(Task[..., Any]):
    """Enqueues the jobs of a task that another program runs, such as a worker in Node.js or Go.

    >>> resize = RemoteTask(Disque("localhost:7711"), "resize", max_attempts=3)
    >>> resize.enqueue(image="cat.png", width=200)

    Keyword arguments become the fields of the job's data. One argument by position is the data itself. Arguments and
    results are plain JSON, and may have bytes. A capture records its jobs, and leaves them waiting.
    """

    _is_remote = True

    def __init__(
        self, client: Disque | aio.Disque, queue: str, *, partitioned: bool = False, **options: Unpack[UsingOptions]
    ) -> None:
        """`queue` is the task's name, with its worker's prefix. `options` are the defaults for `using`."""
        if not isinstance(client, (Disque, aio.Disque)):
            raise TypeError(f"a remote task needs a Disque client, not {type(client).__name__}")
        if not (isinstance(queue, str) and queue):
            raise TypeError(f"a remote task needs the name of its queue, not {queue!r}")
        if not isinstance(partitioned, bool):
            raise TypeError(f"partitioned must be True or False, not {partitioned!r}")

        def remote(data: Any = None, /, **fields: Any) -> Any:
            raise TypeError(f"the task {queue} has no function in this program; enqueue it")

        super().__init__(remote, queue, Producer(lambda: client), options)
        if partitioned:
            _partitions.check_task(queue, ())
            self._is_partitioned = True
            _partitioned.tasks.add(queue)

    def _handle(self, id: str) -> TaskHandle[Any]:
        handle = super()._handle(id)
        handle._load = decode_bytes
        return handle

    def _body(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
        if len(args) + bool(kwargs) > 1:
            raise TypeError(f"the task {self._own_queue} takes its data by name, or as one argument by position")
        data = args[0] if args else kwargs
        try:
            with contextlib.suppress(TypeError):  # Few calls have bytes, and finding them takes time.
                return exact_json(data)
            return exact_json(encode_bytes(data))
        except (TypeError, ValueError) as error:
            raise TypeError(f"the data of the task {self._own_queue} must be JSON: {error}") from None

    def _named_arguments(self, job: Job, direction: Direction = "load") -> dict[str, Any]:
        data = decode_bytes(_markers.loads(_batches.unwrap(job.body)[1]))
        return data if isinstance(data, dict) else {"data": data}
