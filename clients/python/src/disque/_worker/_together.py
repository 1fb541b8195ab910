"""Runs many calls at once, so that their commands share round trips."""

from collections.abc import Callable, Sequence
from contextvars import copy_context
from typing import Any

from .._connection._protocol import Call, Request
from .._core import Core
from .._wire import BATCH_REQUESTS


class _Strand[T]:
    """One of the calls. It has a context of its own, since a call keeps variables set while it waits."""

    result: T

    def __init__(self, call: Call[T]) -> None:
        self.call = call
        self.context = copy_context()
        #: What it waits for. Empty once it has ended.
        self.step: tuple[Any, ...] = ()

    def resume(self, method: Callable[[Any], tuple[Any, ...]], value: object = None) -> None:
        try:
            self.step = self.context.run(method, value)
        except StopIteration as end:
            self.step, self.result = (), end.value

    @property
    def request(self) -> Request | None:
        """The command that it waits for, if that may share a pipeline. WAITJOB would hold up the others."""
        request: Request | None = self.step[2] if self.step[0] == "submit" else None
        return request if request and not request.deadline and request.words[0] != "WAITJOB" else None


def together[T](core: Core, calls: Sequence[Call[T]]) -> Call[list[T]]:
    """Return their results. Steps other than commands and sleeps run one by one, when no command is left to send."""
    if len(calls) < 2:
        return [(yield from calls[0])] if calls else []
    strands = active = list(map(_Strand, calls))
    try:
        for strand in strands:
            strand.resume(strand.call.send)
        while active := [strand for strand in active if strand.step]:
            for strand in (yield from _perform_steps(core, active)):
                strand.resume(strand.call.send)
    finally:
        for strand in active:
            strand.context.run(strand.call.close)
    return [strand.result for strand in strands]


def _perform_steps[T](core: Core, strands: list[_Strand[T]]) -> Call[list[_Strand[T]]]:
    """Return the strands that are now to be resumed."""
    # SHOW may wait for a silent node, so it comes last.
    ready = sorted((strand for strand in strands if strand.request), key=lambda strand: strand.step[2].blocks)
    if sending := ready[:BATCH_REQUESTS]:
        yield from core.pool.exchange([strand.step[2] for strand in sending])
        return sending
    if not (strand := next((each for each in strands if each.step[0] != "sleep"), None)):
        yield "sleep", max(each.step[1] for each in strands)
        return strands
    while strand.step and strand.step[0] != "sleep" and not strand.request:
        try:
            value = yield strand.step
        except Exception as error:
            strand.resume(strand.call.throw, error)
        else:
            strand.resume(strand.call.send, value)
    return []
