"""Refusals that are also Kombu's `OperationalError`, which applications catch around a publish."""

from collections.abc import Iterator
from contextlib import contextmanager

from kombu.exceptions import OperationalError

from . import errors

_KINDS = (
    errors.Refused,
    errors.AccessDenied,
    errors.NotEnoughCopies,
    errors.OutOfMemory,
    errors.QueueFull,
    errors.QueuePaused,
)
_OPERATIONAL = {kind: type(kind.__name__, (kind, OperationalError), {"__module__": __name__}) for kind in _KINDS}
# Celery pickles exceptions, which needs their classes by name.
globals().update({kind.__name__: kind for kind in _OPERATIONAL.values()})


@contextmanager
def operational_errors() -> Iterator[None]:
    """Kombu converts the errors of an outage itself."""
    try:
        yield
    except errors.Refused as error:
        if kind := _OPERATIONAL.get(type(error)):
            raise kind(str(error), error.code).with_traceback(error.__traceback__) from None
        raise
