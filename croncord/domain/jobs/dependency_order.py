"""Ordering jobs by their dependencies."""

from collections.abc import Callable, Container, Iterable


def upstream_first(
    names: Iterable[str], upstream_of: Callable[[str], Iterable[str]], *, done: Container[str] = ()
) -> list[str]:
    """Return the names and all names upstream of them, each after its own upstream names.

    Unlike `graphlib`, this accepts cycles, and keeps the given order where it can. The search does
    not enter the names in `done`.
    """
    ordered: list[str] = []
    entered: set[str] = set()
    todo = [(name, False) for name in reversed(list(names))]
    while todo:
        name, is_ready = todo.pop()
        if is_ready:
            ordered.append(name)
        elif name not in entered and name not in done:
            entered.add(name)
            todo += [(name, True), *((upstream, False) for upstream in upstream_of(name))]
    return ordered
