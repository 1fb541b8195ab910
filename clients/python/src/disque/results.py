"""Results of Celery: `result_backend = "disque://queue-1:7711,queue-2:7711"`.

A result is a job that no worker takes, in a queue of its own, with the key that Celery gives it. So all nodes find it, a later state
takes the place of the one before, and it goes when its time is over (`result_expires`).
"""

from __future__ import annotations

import os
import time
from typing import Any

from celery.backends.base import KeyValueStoreBackend
from celery.exceptions import TimeoutError

from . import _celery_settings, _urls
from .client import Disque

QUEUE = "celery.results"
#: First and longest pause between two looks at a result that somebody waits for.
SHORTEST_PAUSE = 0.01
LONGEST_PAUSE = 0.5


class Backend(KeyValueStoreBackend):  # type: ignore[misc]
    """Keeps results in the servers."""

    supports_autoexpire = True
    persistent = True

    def __init__(self, app: Any, url: str | None = None, expires: Any = None, **options: Any) -> None:
        super().__init__(app, url=url, **options)
        self.expires = self.prepare_expires(expires, type=int)
        self._opened: tuple[int, Disque] | None = None
        self._seeds = _celery_settings.seeds(url or "localhost:7711", app.conf.get("redis_backend_use_ssl"))
        _celery_settings.normalize_backend_url(app.conf, url or "")

    def as_uri(self, include_password: bool = False) -> str:
        return self.url if include_password else _urls.redact(self.url or "localhost:7711")

    @property
    def disque(self) -> Disque:
        """A client of this process: connections do not survive a fork."""
        if self._opened is None or self._opened[0] != os.getpid():
            self._opened = os.getpid(), Disque(self._seeds)
        return self._opened[1]

    def get(self, key: str | bytes) -> str | None:
        found = self.disque._run(self.disque._core.fields(["SHOW", "KEY", QUEUE, key]))
        return None if found is None else found.get("body")

    def mget(self, keys: list[str | bytes]) -> list[str | None]:
        return [self.get(key) for key in keys]

    def set(self, key: str | bytes, value: str | bytes) -> None:
        text = key.decode() if isinstance(key, bytes) else key
        self.disque.add(QUEUE, value, key=text, replace=True, ttl=self.expires or 10 * 365 * 86_400)

    def delete(self, key: str | bytes) -> None:
        self.disque.command("CANCEL", "KEY", QUEUE, key)

    def wait_for(
        self,
        task_id: str,
        timeout: float | None = None,
        interval: float = LONGEST_PAUSE,
        no_ack: bool = True,
        on_interval: Any = None,
    ) -> Any:
        """Looks often at first, since most tasks are short."""
        self._ensure_not_eager()
        until = None if timeout is None else time.monotonic() + timeout
        pause = SHORTEST_PAUSE
        while (meta := self.get_task_meta(task_id))["status"] not in self.READY_STATES:
            if on_interval:
                on_interval()
            if until is not None and time.monotonic() + pause > until:
                raise TimeoutError("The operation timed out.")
            time.sleep(pause)
            pause = min(pause * 1.5, interval)
        return meta
