"""The options of a backend, and those that a task sets for itself."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any

from django.tasks import Task

from .._client._options import Default, Duration, Implied, check_options, seconds
from .._connection import _urls
from .._nodes import Tls
from .._tasks._retry_rule import ExceptionTypes, RetryRule
from .._tasks._task_options import DEFAULT_ATTEMPTS, DEFAULT_LEASE, check_concurrency, refuse_retry

Backoff = tuple[Duration, Duration] | Duration | str

#: Deliveries beyond `attempts`, for workers that die during a task.
SPARE_DELIVERIES = 4


class Hidden(str):
    """A text that Django's error reports do not show. They print the `repr` of settings and of local variables."""

    def __repr__(self) -> str:
        return repr("*" * 20)


def hide_secrets(params: Mapping[str, Any]) -> None:
    """Replace the URL and the password in a backend's entry of `TASKS` with equal texts that are `Hidden`.

    Django itself hides only settings with names such as `password`, and no local variable that holds them.
    """
    if isinstance(given := params.get("OPTIONS"), dict):
        given.update({name: _hidden(given[name]) for name in ("url", "password") if name in given})


def _hidden(value: object) -> object:
    if isinstance(value, (list, tuple)):
        return type(value)(map(_hidden, value))
    return Hidden(value) if isinstance(value, str) else value


@dataclass(frozen=True)
class Options:
    """The backend's `OPTIONS`. A `Default` gives way to the queue's policy."""

    url: str | tuple[str, ...] = "localhost:7711"
    password: str | None = None
    tls: Tls | None = None
    queue_prefix: str = ""
    #: How often a task may raise, or pass its time limit, before it has failed.
    attempts: int = Default(DEFAULT_ATTEMPTS)
    backoff: Backoff | None = None
    time_limit: Duration | None = None
    #: After this time, the tasks of a dead worker go to another.
    lease: Duration = Implied(DEFAULT_LEASE)
    ttl: Duration | None = None
    result_ttl: Duration = Default(86_400)
    #: How long a job whose task or arguments a worker does not know waits for a newer worker.
    deploy_window: Duration = timedelta(hours=1)
    #: How long `enqueue` may take, and so may `get_result`, `status` and `cancel`.
    enqueue_timeout: Duration | None = None
    #: Whether a task that is enqueued in a transaction waits for its commit.
    enqueue_on_commit: bool = True

    def __post_init__(self) -> None:
        timeout = self.enqueue_timeout
        check_options(backoff=self.backoff, retry=self.lease, ttl=self.ttl, keep=self.result_ttl, timeout=timeout)
        if not isinstance(self.enqueue_on_commit, bool):
            raise TypeError("enqueue_on_commit must be True or False")
        if self.attempts < 1:
            raise ValueError("attempts must be at least 1")
        if self.time_limit is not None and not seconds(self.time_limit) > 0:
            raise ValueError("time_limit must be a positive number of seconds")

    @classmethod
    def parse(cls, alias: str, settings: Mapping[str, Any]) -> Options:
        given = {name: value for name, value in settings.items() if value is not None}
        refuse_retry(f"the backend {alias!r}", given, "attempts")
        return cls(**given)

    def nodes(self) -> str | tuple[str, ...]:
        """The argument for a client: `url`, with `password` in it."""
        if not self.password:
            return self.url
        texts = [self.url] if isinstance(self.url, str) else self.url
        if any(url.password for text in texts for url in _urls.parse(text)):
            raise ValueError("the url has a password too; to name only a user, write disque://USER:@HOST")
        return tuple(Hidden(_urls.normalize(text, self.password)) for text in texts)

    def job_options(self) -> dict[str, Any]:
        """Those that a worker can also declare, under the names of `Disque.add`."""
        deliveries = self.attempts + SPARE_DELIVERIES
        limit = Default(deliveries) if isinstance(self.attempts, Default) else deliveries
        options = {"retry": self.lease, "keep": self.result_ttl, "max_deliveries": limit}
        return options if self.backoff is None else options | {"backoff": self.backoff}

    def of(self, task: Task) -> Options:
        return replace(self, **own) if (own := own_options(task)) else self


def options[F](
    *,
    attempts: int | None = None,
    backoff: Backoff | None = None,
    time_limit: Duration | None = None,
    lease: Duration | None = None,
    result_ttl: Duration | None = None,
    enqueue_timeout: Duration | None = None,
    concurrency: int | None = None,
    retry_on: ExceptionTypes | None = None,
    give_up_on: ExceptionTypes | None = None,
) -> Callable[[F], F]:
    """A decorator that overrides the backend's `OPTIONS` for one task. Put it above or below `@task`.

    `concurrency`, `retry_on` and `give_up_on` are as for `Worker.task`. `concurrency` needs a queue of its own.
    """
    named = {
        "attempts": attempts,
        "backoff": backoff,
        "time_limit": time_limit,
        "lease": lease,
        "result_ttl": result_ttl,
        "enqueue_timeout": enqueue_timeout,
    }
    given: dict[str, Any] = {name: value for name, value in named.items() if value is not None}
    Options(**given)
    check_concurrency(concurrency)
    for_worker = {"_disque_retry_rule": RetryRule(retry_on, give_up_on), "_disque_concurrency": concurrency}

    def decorate(task: F) -> F:
        vars(getattr(task, "func", task)).update(_disque_options=given, **for_worker)
        return task

    return decorate


def retry_rule_of(task: Task) -> RetryRule:
    return getattr(task.func, "_disque_retry_rule", None) or RetryRule()


def own_options(task: Task) -> Mapping[str, Any]:
    return getattr(task.func, "_disque_options", {})
