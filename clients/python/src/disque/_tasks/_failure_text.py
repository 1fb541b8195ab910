"""What a job's code has raised, as the text that is stored with the job."""

import traceback

from .._work import GiveUp, Snooze, TryAgain
from ..cancellation import JobAborted
from ..errors import ProcessDied
from . import _exception_groups, _traces

#: The server's limit for NACK's REASON.
LONGEST_REASON = 4096
#: So many causes of an error are followed.
MAX_CAUSES = 16
#: The characters of the first line, and those of them that an error keeps however long its cause is.
LONGEST_LINE = 500
SHORTEST_WRAPPER = 256
#: The server groups failures by the start of their message, so a cause that comes later is repeated after it.
MAX_WORDS_BEFORE_CAUSE = 12
#: The server tells the quoted names in these errors apart, but only after the name of their class.
_NAMING_CLASSES = (AttributeError, ImportError, KeyError, NameError, TypeError)


def describe(error: BaseException, hung_at: str = "") -> str:
    """One line, and the stack trace of an error that is unexpected or has a cause."""
    summary = one_line(headline(error))
    if isinstance(error, (GiveUp, JobAborted, ProcessDied, TryAgain)) and error.__cause__ is None:
        return f"{summary}\n{hung_at}".rstrip("\n")
    if isinstance(error, (JobAborted, ProcessDied)):
        error = error.__cause__ or error
    return _with_trace(summary, error)


def describe_retry(again: TryAgain) -> str | None:
    """The reason that the task has given, with the cause and the stack trace if it is a failure with a cause."""
    if again.__cause__ is None or isinstance(again, Snooze):
        return one_line(str(again)) or None
    return _with_trace(one_line(_append_cause(str(again) or f"{type(again).__name__}:", again)), again)


def _with_trace(summary: str, error: BaseException) -> str:
    # The first frame is the worker's.
    frames = error.__traceback__ and (error.__traceback__.tb_next or error.__traceback__)
    entries = traceback.format_exception(type(error), error, frames)
    return f"{summary}\n{_traces.fit(entries, LONGEST_REASON - len(summary.encode()) - 1)}"


def headline(error: BaseException) -> str:
    """`Type: message`, and what has caused it if the message does not say. Failures are grouped by this line."""
    if _exception_groups.members(error):
        # One member for each type, so that their number and their order make no difference.
        by_type = {type(leaf).__name__: leaf for leaf in reversed(_exception_groups.leaves(error))}
        named = "; ".join(_with_cause(by_type[name]) for name in sorted(by_type))
        message = getattr(error, "message", "")  # Unlike `str`, it does not count the members.
        return f"{type(error).__name__}: {message} [{named}]"
    return _with_cause(error)


def _with_cause(error: BaseException) -> str:
    message = _message_of(error)
    own = f"{type(error).__name__}: {message}"
    is_explained = bool(message) and isinstance(error, (GiveUp, JobAborted, ProcessDied))
    return own if is_explained else _append_cause(own, error)


def _append_cause(own: str, error: BaseException) -> str:
    cause = error
    for _ in range(MAX_CAUSES):
        # A timeout of asyncio is caused by a cancellation, which explains nothing.
        if not isinstance(cause.__cause__, Exception):
            break
        cause = cause.__cause__
    cause = _exception_groups.leaves(cause)[0]
    if cause is error or _names_cause(own, cause):
        return own
    suffix = f" (caused by {type(cause).__name__}: {_message_of(cause)})"
    return own[: max(SHORTEST_WRAPPER, LONGEST_LINE - len(suffix))].rstrip() + suffix


def _names_cause(own: str, cause: BaseException) -> bool:
    name, message = type(cause).__name__, _message_of(cause)
    if isinstance(cause, _NAMING_CLASSES) and "'" in message and not own.startswith(f"{name}:"):
        return False
    before, found, _ = own.partition(message or name)
    return bool(found) and len(before.split()) < MAX_WORDS_BEFORE_CAUSE


def _message_of(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:
        return "<exception str() failed>"  # As in a traceback.


def one_line(text: str) -> str:
    return text.replace("\n", " ")[:LONGEST_LINE].encode(errors="backslashreplace").decode()
