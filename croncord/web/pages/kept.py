"""Rows and sections of pages that are rendered once for each change, for all users.

A kept template gets only its inputs, the page's constants and `ui`. It cannot read the caller, the
request or the clock, so its HTML is correct for any reader with equal inputs. The exception is
`relative`, whose results are recorded and compared before the HTML is used again.
"""

from collections.abc import Awaitable, Callable, Hashable, Mapping
from datetime import datetime
from functools import cached_property
from typing import Any, NamedTuple

import jinja2
from markupsafe import Markup

from croncord.service.cache import Cache
from croncord.web.format import relative

MACROS = "macros.html"
Inputs = Mapping[str, Any]
_When = str | datetime | None


def with_macros(environment: jinja2.Environment, context: dict[str, Any]) -> dict[str, Any]:
    """Add `ui`, the shared macros, which can read the rest of the context."""
    return {**context, "ui": environment.get_template(MACROS).make_module(context)}


class _Html(NamedTuple):
    text: Markup
    times: tuple[tuple[_When, str], ...]


class KeptTemplates:
    """Renders the kept templates of one page. In the page's template, it is `kept`."""

    def __init__(
        self,
        cache: Cache,
        environment: jinja2.Environment,
        constants: Inputs,
        now: datetime,
        compile_template: Callable[[str], Awaitable[object]],
    ) -> None:
        self._cache = cache
        self._environment = environment
        self._constants = constants
        self._variant = (constants["root"], constants["zone"], constants["today"])
        self._now = now
        self._compile = compile_template
        self._times: list[tuple[_When, str]] = []

    def __call__(self, template: str, subject: Hashable, /, **inputs: Any) -> Markup:
        """Return a template's HTML. One version is kept for each subject, such as a run's ID."""
        key = (template, subject, self._variant)
        html = self._find(key, inputs)
        return self._render(key, inputs, template, inputs) if html is None else html

    async def by_stamp(
        self,
        template: str,
        subject: Hashable,
        stamp: object,
        inputs: Callable[[], Awaitable[Inputs]],
    ) -> Markup:
        """Likewise, for inputs that are costly to get. `stamp` must change whenever they do."""
        key = (template, subject, self._variant)
        html = self._find(key, stamp)
        if html is None:
            await self._compile(template)
            html = self._render(key, stamp, template, await inputs())
        return html

    def _find(self, key: Hashable, stamp: object) -> Markup | None:
        html: _Html | None = self._cache.find(key, stamp)
        if html is None:
            return None
        for when, text in html.times:
            if relative(when, self._now) != text:
                return None
        return html.text

    def _render(self, key: Hashable, stamp: object, template: str, inputs: Inputs) -> Markup:
        self._times.clear()
        rendered = self._environment.get_template(template).render({**self._context, **inputs})
        text = Markup(rendered)  # noqa: S704 - rendered with autoescape
        # Inputs that serve as the stamp can hold about as much as the HTML.
        size = len(text) * (2 if stamp is inputs else 1)
        self._cache.put(key, stamp, _Html(text, tuple(self._times)), size)
        return text

    @cached_property
    def _context(self) -> Inputs:
        return with_macros(self._environment, {**self._constants, "relative": self._relative})

    def _relative(self, when: _When) -> str:
        text = relative(when, self._now)
        self._times.append((when, text))
        return text
