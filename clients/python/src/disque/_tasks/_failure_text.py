"""What a job's code has raised, as the text that is stored with the job."""

from __future__ import annotations

import traceback

from .._work import GiveUp, TryAgain
from ..cancellation import JobAborted
from ..errors import ProcessDied
from . import _exception_groups, _traces

#: The server's limit for NACK's REASON.
LONGEST_REASON = 4096
#: So many causes of an error are followed.
MAX_CAUSES = 16


def describe(error: BaseException, hung_at: str = "") -> str:
    """One line, and for an unexpected error its stack trace."""
    summary = one_line(headline(error))
    if isinstance(error, (GiveUp, JobAborted, ProcessDied, TryAgain)):
        if error.__cause__ is None:
            return f"{summary}\n{hung_at}".rstrip("\n")
        error = error.__cause__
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
    own, cause = f"{type(error).__name__}: {_message_of(error)}", error
    if isinstance(error, (GiveUp, JobAborted, ProcessDied, TryAgain)):
        return own
    for _ in range(MAX_CAUSES):
        # A timeout of asyncio is caused by a cancellation, which explains nothing.
        if not isinstance(cause.__cause__, Exception):
            break
        cause = cause.__cause__
    cause = _exception_groups.leaves(cause)[0]
    message = _message_of(cause)
    if (message or type(cause).__name__) in own:
        return own
    return f"{own.rstrip()} (caused by {type(cause).__name__}: {message})"


def _message_of(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:
        return "<exception str() failed>"  # As in a traceback.


def one_line(text: str) -> str:
    return text.replace("\n", " ")[:500].encode(errors="backslashreplace").decode()
