"""Conversion of errors to CLI messages and exit statuses."""

import sys

from croncord.cli import format as fmt
from croncord.cli.output import note, paint
from croncord.errors import CronCordError, Invalid
from croncord.text.manual import error_link, installed_file

INTERRUPTED = 130
BROKEN_PIPE = 141


def report(error: CronCordError) -> int:
    """Print the error and its hint to standard error, and return the exit status.

    The statuses are 0 success, 1 operation failed, 2 usage or configuration, 3 no node or no
    leader, 4 denied, 5 not found and 6 conflict.
    """
    label = paint("error:", "red", sys.stderr)
    if isinstance(error, Invalid) and len(error.errors) > 1:
        note(f"{label} {len(error.errors)} values are invalid")
        for field_error in error.errors:
            note(f"  {fmt.printable(field_error.field)}: {fmt.printable(field_error.message)}")
    else:
        note(f"{label} {fmt.printable(error.message)}")
    if error.hint:
        note(f"hint: {fmt.printable(error.hint)}")
    if error.manual_url:
        note(f"manual: {error.manual_url}")
    elif link := error_link(getattr(error, "kind", "")):  # the base class has no kind
        note(f"manual: {installed_file(link)}")
    return error.exit_code
