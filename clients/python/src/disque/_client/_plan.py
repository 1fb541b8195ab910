"""The options of a job, with what follows from them. A task keeps its plan, so that this is worked out once."""

from collections.abc import Mapping
from functools import cached_property
from typing import Any, Self

from .._connection._protocol import Word, plain_word
from . import _resending
from ._options import attribute_words, cost_words, option_words


class Plan(dict[str, Any]):
    """It must not be changed. `{**plan}` is a plain dict again."""

    #: The plan of which this is a copy with a cost.
    _origin: Plan | None = None

    @classmethod
    def of(cls, options: Mapping[str, Any]) -> Self:
        return options if isinstance(options, cls) else cls(options)

    @cached_property
    def window(self) -> float | None:
        """That of a generated key, if the job of a task can have one."""
        return _resending.window_for(self)

    def with_cost(self, cost: int) -> Self:
        """A copy for one job, which shares what has been worked out."""
        plan = type(self)(self, cost=cost)
        vars(plan).update(window=self.window, _origin=self)
        return plan

    def words(self) -> list[Word]:
        """The options of ADDJOB. The attributes are read anew, since the application may change its dict."""
        fixed = (self._origin or self)._fixed_words
        return [*fixed, *cost_words(self.get("cost")), *attribute_words(self.get("attributes"))]

    @cached_property
    def _fixed_words(self) -> list[Word]:
        options = {name: value for name, value in self.items() if name not in ("attributes", "cost", "timeout")}
        return list(map(plain_word, option_words(**options)))
