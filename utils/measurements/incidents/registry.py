"""The list of drills. A drill is a function; its name, with hyphens, and its docstring appear in `--list`."""

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any


@dataclass(frozen=True)
class Drill:
    name: str
    summary: str
    body: Callable[[Any], None]
    # The drill uses only the methods of `Run`, so it also runs on NATS.
    is_compared: bool
    needs_disk: bool
    # The drill takes a `NetworkRun`.
    needs_network: bool
    # The drill runs only if it is named.
    is_optional: bool


DRILLS: list[Drill] = []


def drill[F: Callable[..., None]](
    *,
    compared: bool = False,
    disk: bool = False,
    network: bool = False,
    optional: bool = False,
    variants: dict[str, object] | None = None,
) -> Callable[[F], F]:
    """Registers a drill. With `variants`, it registers one for each suffix, whose value is the second argument."""

    def register(body: F) -> F:
        name, summary = body.__name__.replace("_", "-"), (inspect.getdoc(body) or "").partition("\n")[0]
        if variants is None:
            DRILLS.append(Drill(name, summary, body, compared, disk, network, optional))
        for suffix, value in (variants or {}).items():
            variant = partial(_call_variant, body, value)
            DRILLS.append(Drill(f"{name}-{suffix}", summary, variant, compared, disk, network, optional))
        return body

    return register


def _call_variant(body: Callable[..., None], value: object, run: object) -> None:
    body(run, value)
