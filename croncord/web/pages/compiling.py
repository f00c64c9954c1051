"""Compiles templates in a thread, because a large one would block the event loop for 100 ms."""

import asyncio
import re
from typing import Final

import jinja2

_REFERENCE: Final = re.compile(r'{%-? *(?:extends|from|import|include) +"([^"]+)"')


class TemplateCompiler:
    """Compiles each template on its first use, with all templates that it refers to."""

    def __init__(self) -> None:
        self._compiled: set[str] = set()
        self._lock = asyncio.Lock()

    async def get(self, environment: jinja2.Environment, name: str) -> jinja2.Template:
        if name not in self._compiled:
            async with self._lock:
                self._compiled |= await asyncio.to_thread(_compile, environment, name)
        return environment.get_template(name)


def _compile(environment: jinja2.Environment, name: str) -> set[str]:
    assert environment.loader is not None, "templates are files of the package"
    done: set[str] = set()
    todo = {name}
    while todo:
        done.add(current := todo.pop())
        environment.get_template(current)
        source, _, _ = environment.loader.get_source(environment, current)
        todo |= {*_REFERENCE.findall(source)} - done
    return done
