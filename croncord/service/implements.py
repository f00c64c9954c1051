"""The decorator that makes a service method the implementation of an API operation."""

from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from croncord.operations import Input, Operation
from croncord.service.auth.rbac import Caller

I = TypeVar("I", bound=Input)  # noqa: E741
O = TypeVar("O")  # noqa: E741
Method = Callable[[Any, Caller, I], Coroutine[Any, Any, O]]


def implements(operation: Operation[I, O]) -> Callable[[Method[I, O]], Method[I, O]]:
    """Route the operation to this method: `async def name(self, caller, input) -> output`."""

    def mark(method: Method[I, O]) -> Method[I, O]:
        vars(method)["operation"] = operation
        return method

    return mark
