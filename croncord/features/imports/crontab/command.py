"""Checks of a crontab line's command."""

from croncord.text.shell_lines import SHELLS


def is_cut(command: str) -> bool:
    """Whether a `%` probably cut the command off by accident, as in `echo $(date +%F)`."""
    is_open = command.count("(") > command.count(")") or any(command.count(q) & 1 for q in "'\"`")
    return is_open or command.endswith("+")


def cannot_script(command: str, stdin: str | None, shell: str) -> str:
    """Return why the line cannot be converted to a script; empty if it can."""
    if len(command) - len(command.rstrip("\\")) & 1:
        return (
            "the command ends with a backslash, which a script would treat as a line continuation"
        )
    if stdin and not stdin.endswith("\n"):
        return "the text after % is the command's standard input, and it does not end with a newline; an imported job can only pass input that ends with a newline"
    if stdin and shell.rsplit("/", 1)[-1] not in SHELLS:
        return f"the text after % is the command's standard input, and an imported job cannot pass input when SHELL is {shell}"
    return ""
