"""LIMIT TAKE, CHARGE and GET, for both clients."""

from collections.abc import Sequence
from typing import Any

from .._connection._protocol import Call, Word, to_fields
from .._core import GLOBAL_WAIT, Core, plain
from ..records import Limit, LimitQueue
from . import _captured
from ._options import Duration, checked_cost, duration


def take(core: Core, name: str, cost: int, within: Duration) -> Call[float]:
    words: list[Word] = ["LIMIT", "TAKE", name, "COST", checked_cost(cost), "WITHIN", duration(within)]
    if _captured.active:
        return 0.0
    return int((yield from core.command(words, patience=GLOBAL_WAIT))) / 1000


def charge(core: Core, name: str, amount: int) -> Call[None]:
    signed = -checked_cost(-amount, "a refund") if amount < 0 else checked_cost(amount, "amount")
    if not _captured.active:
        yield from core.command(["LIMIT", "CHARGE", name, signed], patience=GLOBAL_WAIT)


def get(core: Core, name: str) -> Call[Limit | None]:
    reply = yield from core.command(["LIMIT", "GET", name], patience=GLOBAL_WAIT, repeatable=True)
    if reply is None:
        return None
    fields = to_fields(plain(reply))
    return Limit(
        name=fields["name"],
        rate=_rate(fields["rate"]),
        cost_rate=_rate(fields["cost-rate"]),
        in_flight=fields["in-flight"],
        burst=fields["burst"] / 1000,
        weight=fields["weight"],
        tasks=tuple(fields["tasks"]),
        rate_level=fields["rate-level"],
        cost_level=fields["cost-level"],
        running=fields["running"],
        calls=fields["calls"],
        cost=fields["cost"],
        active_queues=fields["active-queues"],
        waiting_queues=fields["waiting-queues"],
        queues=tuple(map(_queue, fields["queues"])),
    )


def _rate(text: str) -> str | None:
    return None if text == "0" else text


def _queue(row: Sequence[Any]) -> LimitQueue:
    fields = to_fields(row)
    return LimitQueue(fields["name"], fields["running"], fields["calls"], fields["cost"], bool(fields["waiting"]))
