"""The converter as version 0.7.0 calls it. This version uses `_tasks._models`.

A process imports it at its first task with such an annotation, which may be after the package was upgraded in place.
So does each worker process that a supervisor of 0.7.0 forks.
"""

from __future__ import annotations

import json
from typing import Any

from . import _markers
from ._tasks import _models


class Converter:
    def __init__(self, annotation: object) -> None:
        self._converter = _models.Converter(annotation)

    def dump(self, value: Any) -> Any:
        return self._converter.dump(value, is_result=False)[0]

    def load(self, data: Any) -> Any:
        value = self.load_known(data)
        if unknown := self._converter.unknown_field(value, _with_unset_keys(data)):
            raise ValueError(f"unexpected field {unknown!r}")
        return value

    def load_known(self, data: Any) -> Any:
        return self._converter.load(_with_unset_keys(data))


def _with_unset_keys(data: Any) -> Any:
    return _markers.loads(json.dumps(data).encode())
