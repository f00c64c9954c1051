"""The interface of the syntax check for scripts."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Literal, NamedTuple

Language = Literal["bash", "sh", "python"]
Finding = tuple[int, str]
"""A 1-based line number and a message."""
SyntaxStatus = Literal["checked", "unsupported", "failed"]
"""`unsupported`: this node cannot judge the script. `failed`: the check did not finish."""


class SyntaxResult(NamedTuple):
    status: SyntaxStatus
    errors: tuple[Finding, ...] = ()


SyntaxCheck = Callable[[Sequence[str], Language], Awaitable[Sequence[SyntaxResult]]]
"""Returns one result for each script, without running it."""
