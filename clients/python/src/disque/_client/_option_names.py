"""Refuses unknown options, and names ours for those of other task queues."""

import difflib
from collections.abc import Collection, Iterable

_ATTEMPTS = ("max_attempts", "max_deliveries")
#: Ours for the options of Celery, RQ, Dramatiq, Huey and the Node.js package, in lower case without underscores.
_EQUIVALENTS: dict[str, tuple[str, ...]] = {
    "attempts": _ATTEMPTS,
    "autoretryfor": ("retry_on",),
    "countdown": ("delay",),
    "defaultretrydelay": ("backoff",),
    "dontautoretryfor": ("give_up_on",),
    "eta": ("at",),
    "expires": ("ttl",),
    "headers": ("attributes",),
    "jobid": ("key",),
    "jobtimeout": ("time_limit",),
    "lease": ("retry",),
    "maxattempts": _ATTEMPTS,
    "maxlength": ("max_len",),
    "maxretries": _ATTEMPTS,
    "name": ("queue",),
    "onfailure": ("on_final_failure",),
    "resultttl": ("keep",),
    "retries": _ATTEMPTS,
    "retrybackoff": ("backoff",),
    "retrybackoffmax": ("backoff",),
    "retrydelay": ("backoff",),
    "softtimelimit": ("time_limit",),
    "taskid": ("key",),
}


def refuse_unknown(owner: str, given: Iterable[str], known: Collection[str], declared: Collection[str] = ()) -> None:
    """Raise `TypeError` for a name that is not `known`. The options in `declared` are only for `@worker.task`."""
    if (name := min((each for each in given if each not in known), default=None)) is None:
        return
    meant = _meant(name, [*known, *declared])
    if meant is None:
        advice = f"the options are {', '.join(sorted(known))}"
    elif meant in declared:
        advice = f"give {meant!r} to the task's declaration in its worker"
    else:
        advice = f"use {meant!r}" + (", which also counts the first attempt" if "retries" in name.lower() else "")
    raise TypeError(f"{owner} has no option {name!r}; {advice}")


def _meant(name: str, ours: list[str]) -> str | None:
    plain = name.lower().replace("_", "")
    by_plain = {each.replace("_", ""): each for each in ours}
    similar = [by_plain[each] for each in difflib.get_close_matches(plain, by_plain, cutoff=0.8)]
    return next((each for each in (*_EQUIVALENTS.get(plain, ()), *similar) if each in ours), None)
