"""Runs the sample scripts without waiting: `sleep` only notes how long it would have taken."""

import shlex
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple, Self

from croncord.domain.runs.record import Execution
from croncord.protocol.log_frames import STDERR, STDOUT

_SLEEP: Final = 'sleep() { echo "@sleep $1"; }'
"""Lines that begin with `@` are for `Shell.run`. The sample scripts print no such lines."""


class Line(NamedTuple):
    seconds: float
    """Since the start of the script."""
    stream: int
    text: bytes


class Transcript(NamedTuple):
    lines: list[Line]
    seconds: float
    exit_code: int


class Shell:
    """One bash for all scripts, because a subshell starts several times faster than a new bash."""

    def __init__(self, directory: Path) -> None:
        self._errors = directory / "stderr"
        self._errors.touch()
        self._bash = subprocess.Popen(  # noqa: S603  # no input from users
            [Execution().interpreter],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            cwd=directory,
            env={"PATH": Execution().path},
            start_new_session=True,  # Ctrl-C is for the demo, which ends this bash
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._bash.communicate()

    def run(self, script: str, environment: Mapping[str, str], seed: int) -> Transcript:
        """Run a script with that seed for `$RANDOM`. Its stderr follows its stdout."""
        assert self._bash.stdin is not None
        assert self._bash.stdout is not None
        if script.startswith("#!"):
            script = f"{script.splitlines()[0].removeprefix('#!')} <<< {shlex.quote(script)}"
        variables = shlex.join(f"{name}={value}" for name, value in environment.items())
        body = f"{_SLEEP}; export {variables}; RANDOM={seed}; eval {shlex.quote(script)}"
        self._bash.stdin.write(f'({body}) </dev/null 2>stderr; echo "@exit $?"\n'.encode())
        self._bash.stdin.flush()
        lines = []
        seconds = 0.0
        for text in self._bash.stdout:
            if text.startswith(b"@sleep "):
                seconds += float(text.split()[1])
            elif text.startswith(b"@exit "):
                errors = self._errors.read_bytes().splitlines(keepends=True)
                lines += [Line(seconds, STDERR, it) for it in errors]
                return Transcript(lines, seconds, int(text.split()[1]))
            else:
                lines.append(Line(seconds, STDOUT, text))
        raise ChildProcessError("the shell for the sample scripts has exited")
