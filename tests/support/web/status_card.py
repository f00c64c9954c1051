"""What the status card of a job's or a run's page shows."""

import html
import re
from typing import NamedTuple

from tests.support.web.page_client import check_html


class Card(NamedTuple):
    pill: str
    """The state beside the page's title."""
    text: str
    buttons: list[str]
    """Without those in menus and dialogs."""
    primary: list[str]
    """The primary buttons of the card and the title."""


def words(markup):
    inline = re.sub(r"</?(?:a|time|q)\b[^>]*>", "", markup)
    return " ".join(html.unescape(re.sub(r"<[^>]+>", " ", inline)).split())


async def card_of(page_client, path):
    """The text and the buttons are empty if the page has no card."""
    page = await page_client.text(path)
    check_html(page)
    page = re.sub(r"<dialog .*?</dialog>", "", page, flags=re.DOTALL)
    page = re.sub(r'<div class="menu".*?</div>', "", page, flags=re.DOTALL)
    found = re.search(r'<section class="card status.*?</section>', page, re.DOTALL)
    card = found[0] if found else ""
    return Card(
        pill=words(re.search(r'<span class="badge state.*?</span>', page)[0]),
        text=words(re.sub(r'<div class="acts">.*?</div>', "", card, flags=re.DOTALL)),
        buttons=_labels(card, "btn"),
        primary=_labels(page, "primary"),
    )


def _labels(markup, style):
    found = re.findall(r'<(a|button)\b[^>]*class="(btn[^"]*)"[^>]*>(.*?)</\1>', markup)
    return [words(label) for _, styles, label in found if style in styles.split() and words(label)]
