"""Reads the version of a server, and warns of one that is too old for this package."""

import logging
import re

from .._nodes import Address
from ._protocol import Request, to_fields, to_text

log = logging.getLogger("disque")

#: Part of each handshake. Its reply has the server's version.
COMMAND = ("HELLO", 2)
_OLDEST = (0, 14, 0)

_has_warned = False


def check(request: Request, address: Address) -> None:
    """Read the reply to `COMMAND`. A process warns only once."""
    global _has_warned
    if not _has_warned and (version := _outdated_version(request)):
        _has_warned = True
        text = "the server at %s runs version %s, but this package needs %d.%d.%d or later; upgrade the server"
        log.warning(text, address, version, *_OLDEST)


def _outdated_version(request: Request) -> str | None:
    if request.error:
        # The HELLO of Disque 1.0-rc1 takes no arguments.
        return "1.0-rc1" if "wrong number of arguments" in str(request.error) else None
    version = to_text(to_fields(request.reply).get("version", ""))
    return version if tuple(map(int, re.findall(r"\d+", version))) < _OLDEST else None
