"""What a job's code has raised, as the text that is stored with the job."""

from __future__ import annotations

import traceback

from .._work import GiveUp, TryAgain
from ..cancellation import JobAborted
from ..errors import ProcessDied
from . import _traces

#: The server's limit for NACK's REASON.
LONGEST_REASON = 4096


def describe(error: BaseException, hung_at: str = "") -> str:
    """One line, and for an unexpected error its stack trace."""
    summary = one_line(f"{type(error).__name__}: {error}")
    if isinstance(error, (GiveUp, JobAborted, ProcessDied, TryAgain)):
        if error.__cause__ is None:
            return f"{summary}\n{hung_at}".rstrip("\n")
        error = error.__cause__
    # The first frame is the worker's.
    frames = error.__traceback__ and (error.__traceback__.tb_next or error.__traceback__)
    entries = traceback.format_exception(type(error), error, frames)
    return f"{summary}\n{_traces.fit(entries, LONGEST_REASON - len(summary.encode()) - 1)}"


def one_line(text: str) -> str:
    return text.replace("\n", " ")[:500].encode(errors="backslashreplace").decode()
