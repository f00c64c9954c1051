"""What a page shows of the problem list, as text."""

import html
import re


def text_of(markup):
    """Return what is visible while menus and dialogs are closed."""
    closed = r'<dialog\b.*?</dialog>|<div class="menu".*?</div>'
    shown = re.sub(r"<[^>]+>", " ", re.sub(closed, "", markup, flags=re.DOTALL))
    return html.unescape(" ".join(shown.split()))


def heading(page):
    return text_of(re.search(r"<h1\b.*?</h1>", page, re.DOTALL)[0])


def rows(page, kind="problem"):
    """Return the text of each row. `kind` is "problem", "acknowledged" or "run"."""
    return [text_of(it) for it in re.findall(rf'<tr id="{kind}-.*?</tr>', page, re.DOTALL)]


def counts(page):
    """Return the number of problems in the tab's title and in the header."""
    title = re.search(r"<title>(?:\((\d+)\))?", page)[1]
    return int(title or 0), int(re.search(r'data-problems="(\d+)"', page)[1])


def link(page, label):
    """Return the target of the first link with this text."""
    return html.unescape(re.search(rf'<a href="([^"]+)">{re.escape(label)}</a>', page)[1])


async def details(page_client, path="/"):
    """Return the details page of the first row."""
    return await page_client.text(link(await page_client.text(path), "Details"))
