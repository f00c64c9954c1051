"""The page of permissions, from the table against which every endpoint is tested."""

from typing import Final

from docs.generate.markdown import Page, sentence, table
from tests.support.web.access_table import CALLERS, ROWS

INTRODUCTION: Final = """
This table shows what each combination of [role, grant and scope](../secure/users.md#roles) can do. "Operator of team-a" means a
grant with the role `operator` and the tag `team-a`.

- ✓ means that the action is allowed.
- – means that the request is rejected with 403.
- 404 means that the job is hidden from the caller.
- In a cell with two values, the first applies to a job tagged `team-a` and the second to a job tagged `team-b`.
"""


def page() -> Page:
    rows = (
        [sentence(row.what, of=row.calls), *(it.replace("/", " / ") for it in row.may.split())]
        for row in ROWS
    )
    return ["# Permissions", INTRODUCTION, table(("Action", *CALLERS), rows)]
