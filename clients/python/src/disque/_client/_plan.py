"""The options of a job, with what follows from them. A task keeps its plan, so that this is worked out once."""

from collections.abc import Mapping
from functools import cached_property
from typing import Any, Self

from .._connection._protocol import Word, plain_word
from . import _resending
from ._options import DEFAULT_TYPES, attribute_words, option_words


class Plan(dict[str, Any]):
    """It must not be changed. `{**plan}` is a plain dict again."""

    @classmethod
    def of(cls, options: Mapping[str, Any]) -> Self:
        return options if isinstance(options, cls) else cls(options)

    @cached_property
    def has_defaults(self) -> bool:
        return any(isinstance(value, DEFAULT_TYPES) for value in self.values())

    @cached_property
    def window(self) -> float | None:
        """That of a generated key, if the job of a task can have one."""
        return _resending.window_for(self)

    def words(self) -> list[Word]:
        """The options of ADDJOB. The attributes are read anew, since the application may change its dict."""
        attributes = self.get("attributes")
        return [*self._fixed_words, *attribute_words(attributes)] if attributes else self._fixed_words

    @cached_property
    def _fixed_words(self) -> list[Word]:
        options = {name: value for name, value in self.items() if name not in ("attributes", "timeout")}
        return list(map(plain_word, option_words(**options)))
