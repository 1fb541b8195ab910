"""The server's rules for the options of a job.

The outbox applies them before its INSERT, because the server sees the job only after the commit.
tests/clients/outbox/test_options.py compares them with the server.
"""

import math
import re
from collections.abc import Callable, Mapping
from fractions import Fraction
from typing import Any, NamedTuple

from .._client._options import MAX_MEMBERS

#: The server shortens longer durations to this one, in milliseconds.
MAX_DURATION = 1000 * (2**31 - 1)
MAX_NAME_BYTES = 1024
MAX_ATTRIBUTES = 16
MAX_ATTRIBUTE_BYTES = 4096

_UNITS = {
    **dict.fromkeys(["ms", "msec", "msecs", "millisecond", "milliseconds"], 1),
    **dict.fromkeys(["s", "sec", "secs", "second", "seconds"], 1000),
    **dict.fromkeys(["m", "min", "mins", "minute", "minutes"], 60_000),
    **dict.fromkeys(["h", "hr", "hrs", "hour", "hours"], 3_600_000),
    **dict.fromkeys(["d", "day", "days"], 86_400_000),
    **dict.fromkeys(["w", "week", "weeks"], 604_800_000),
}
_PART = re.compile(r"([0-9]+(?:\.[0-9]*)?|\.[0-9]+)[ \t\n\f\r]*([a-zA-Z]+)")
_DURATION = re.compile(rf"[+-]?([0-9]+|{_PART.pattern}([ \t\n\f\r]*{_PART.pattern})*)")
#: The server takes any word of this shape for a job ID.
_ID_SHAPE = re.compile(rb"D-.{8}-.{24}-.{4}", re.DOTALL)


class _Rule(NamedTuple):
    holds: Callable[[Any], bool]
    requirement: str


def check(stored: Mapping[str, Any]) -> None:
    """Raise `ValueError` if the server would refuse these options, which are in their stored form."""
    for name, value in stored.items():
        if value is not None and (rule := _RULES.get(name)) and not rule.holds(value):
            raise ValueError(f"the option {name} must {rule.requirement}")
    # A TTL must outlast the delay. With `at`, or without a TTL, the server adds the two itself.
    if (stored.get("delay") or 0) >= MAX_DURATION and stored.get("at") is None and stored.get("ttl") is not None:
        raise ValueError("the option delay must be less than 68 years")


def _within(least: int, most: int) -> _Rule:
    return _Rule(lambda number: least <= number <= most, f"be from {least} to {most}")


def _is_backoff(text: str) -> bool:
    spans = [_parse_duration(each) for each in text.split("..", 1)]
    return text.lower() == "default" or 0 <= spans[0] <= spans[-1] <= MAX_DURATION


def _parse_duration(text: str) -> float:
    """Return the milliseconds of a text such as `90` or `1h 30m`, or NaN."""
    if not _DURATION.fullmatch(text):
        return math.nan
    if text[-1].isdigit():
        return 1000 * int(text)
    total, last_unit = 0, math.inf
    for number, name in _PART.findall(text):
        if (unit := _UNITS.get(name.lower(), math.inf)) >= last_unit:
            return math.nan
        total, last_unit = total + math.ceil(Fraction(number) * unit), unit
    return -total if text.startswith("-") else total


def _do_attributes_fit(pairs: Mapping[str, str]) -> bool:
    return len(pairs) <= MAX_ATTRIBUTES and len("".join([*pairs, *pairs.values()]).encode()) <= MAX_ATTRIBUTE_BYTES


def are_members(ids: list[str]) -> bool:
    return len(ids) <= MAX_MEMBERS and all(_ID_SHAPE.fullmatch(id.encode()) for id in ids)


_POSITIVE = _Rule(lambda number: number > 0, "be greater than 0")
_NAME = _Rule(lambda text: 0 < len(text.encode()) <= MAX_NAME_BYTES, f"have 1 to {MAX_NAME_BYTES} bytes")
_RULES = {
    "ttl": _POSITIVE,
    "max_len": _POSITIVE,
    "replicate": _within(1, 2**16 - 1),
    "priority": _within(-(2**15), 2**15 - 1),
    "max_deliveries": _within(0, 2**32 - 1),
    "key": _NAME,
    "group": _NAME,
    "backoff": _Rule(_is_backoff, "be the first and the longest pause, in this order and up to 68 years"),
    "attributes": _Rule(_do_attributes_fit, f"have at most {MAX_ATTRIBUTES} entries and {MAX_ATTRIBUTE_BYTES} bytes"),
    "after": _Rule(are_members, f"be at most {MAX_MEMBERS} job IDs"),
}
