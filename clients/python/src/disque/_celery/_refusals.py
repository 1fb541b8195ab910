"""Makes a dead letter of each message that a worker cannot run. Celery itself discards such a message."""

import functools
from collections.abc import Callable
from typing import Any

from celery.worker.consumer import Consumer  # type: ignore[import-not-found, import-untyped, unused-ignore]

#: For each method that discards a message, a function of its arguments that returns the message and the reason.
#: No reason quotes the body, which may be secret.
_DISCARDS: dict[str, Callable[..., tuple[Any, str]]] = {
    "on_unknown_task": lambda body, message, exc: (message, f"NotRegistered: {exc}"),
    "on_invalid_task": lambda body, message, exc: (message, f"{type(exc).__name__}: the task's message is invalid"),
    "on_unknown_message": lambda body, message: (message, "ValueError: the message is no task"),
    "on_decode_error": lambda message, exc: (message, f"{type(exc).__name__}: the message cannot be decoded"),
}


@functools.cache
def install() -> None:
    for name, explain in _DISCARDS.items():
        setattr(Consumer, name, _noting_refusal(getattr(Consumer, name), explain))


def _noting_refusal(discard: Callable[..., Any], explain: Callable[..., tuple[Any, str]]) -> Callable[..., Any]:
    @functools.wraps(discard)
    def method(consumer: Any, *args: Any, **kwargs: Any) -> Any:
        message, reason = explain(*args, **kwargs)
        # The channel may be that of another broker.
        if note := getattr(message.channel, "note_refusal", None):
            note(message.delivery_tag, reason)
        return discard(consumer, *args, **kwargs)

    return method
