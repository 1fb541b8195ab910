"""Shortens a stack trace to a number of bytes, so that the application's frames stay and Python's format too."""

import bisect
import functools
import itertools
import os
import re
from collections.abc import Collection, Sequence

#: The bytes that one frame or message keeps.
LONGEST_ENTRY = 500

#: Within an exception group, each line has a margin.
_FRAME = re.compile(r'[ |]*  File "(.*)", line \d+')
_MARGIN = re.compile(r"(?: *\| )?")
_OWN_PACKAGE = os.path.dirname(os.path.dirname(__file__)) + os.sep
#: Code without a file, such as `<string>`, is frozen or generated, as by SQLAlchemy and dataclasses.
_LIBRARY_PREFIXES = (os.path.dirname(functools.__file__) + os.sep, "<")
_INSTALLED = re.compile(r"[/\\](site|dist)-packages[/\\]")


def fit(entries: Sequence[str], room: int) -> str:
    """Join the frames and messages that `traceback` has formatted, and replace those that do not fit with `...`."""
    entries = [_cut(entry) for entry in entries]
    if len((text := _join(entries, ())).encode()) <= room:
        return text
    order = _order_of_omission(entries)

    def fits(count: int) -> bool:
        return len(_join(entries, set(order[:count])).encode()) <= room

    return _join(entries, set(order[: bisect.bisect_left(range(len(order)), True, key=fits)]))


def _order_of_omission(entries: Sequence[str]) -> list[int]:
    """The worker's frames go first, then those of libraries, and last the rest, each from the middle outwards.

    So a library keeps its entry point and the frame that has raised, as does an application that is installed like one.
    """
    ranks: list[tuple[int, int]] = []
    for kind, run in itertools.groupby(map(_kind, entries)):
        length, start = len(list(run)), len(ranks)
        places = range(length) if kind else range(start, start + length)
        ranks += [(kind, min(at, (length if kind else len(entries)) - 1 - at)) for at in places]
    return sorted(range(len(entries)), key=ranks.__getitem__, reverse=True)


def _kind(entry: str) -> int:
    """2 for a frame of this package, 1 for one of a library, and 0 for one of the application or for a message."""
    if not (frame := _FRAME.match(entry)):
        return 0
    if frame[1].startswith(_OWN_PACKAGE):
        return 2
    return int(frame[1].startswith(_LIBRARY_PREFIXES) or bool(_INSTALLED.search(frame[1])))


def _join(entries: Sequence[str], omitted: Collection[int]) -> str:
    parts = []
    for at, entry in enumerate(entries):
        if at not in omitted:
            parts.append(entry)
        elif at - 1 not in omitted:
            margin = _MARGIN.match(entry)
            parts.append(f"{margin[0] if margin else ''}  ...\n")
    return "".join(parts).rstrip()


def _cut(entry: str) -> str:
    data = entry.encode(errors="backslashreplace")
    return data.decode() if len(data) <= LONGEST_ENTRY else data[:LONGEST_ENTRY].decode(errors="ignore") + "\n"
