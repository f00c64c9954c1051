"""Apply recorded journals once more, and say where the state differs from the one recorded with them.

`python replay.py FILE` exits with the differences. `python replay.py --results FILE` prints `results`
as MessagePack. Both run with the code of a release or with the converter's archive, so this file
imports only what those have.
"""

import lzma
import sys
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

import msgspec

from croncord.domain.runs.record import Run
from croncord.state.apply import apply
from croncord.state.audit import audit_entries
from croncord.state.commands import AnyCommand, decode_command
from croncord.state.image import decode_image
from croncord.state.outcomes import encode_outcome
from croncord.state.snapshot import copy_state
from croncord.state.state import ClusterState, Outcome


class Step(msgspec.Struct, array_like=True):
    """A command and what it did."""

    command: bytes
    """Empty: no command; the state was put in place of the one before."""
    refused: str
    """Code of the refusal, empty if it was none."""
    rows: bytes
    """The rows of the ledger that it made final, as msgpack."""
    state: bytes
    """A snapshot taken after it; empty where none was taken."""


Journal = tuple[str, list[Step]]
_journals = msgspec.msgpack.Decoder(list[Journal])
_rows = msgspec.msgpack.Decoder(tuple[Run, ...])


def write_journals(path: Path, journals: Iterable[Journal]) -> None:
    """Write named journals to a file, with the fastest compression."""
    path.write_bytes(lzma.compress(msgspec.msgpack.encode([*journals]), preset=0))


def read_journals(path: Path) -> dict[str, list[Step]]:
    """Read what `write_journals` wrote."""
    return dict(_journals.decode(lzma.decompress(path.read_bytes())))


def replayed(
    steps: Iterable[Step],
) -> Iterator[tuple[int, Step, AnyCommand, Outcome, ClusterState]]:
    """Apply each command; yield its number, step, command and outcome, and the state after it."""
    state = ClusterState()
    for number, step in enumerate(steps, 1):
        if not step.command:
            state = decode_image([step.state])[0]
            continue
        command = decode_command(step.command)
        yield number, step, command, apply(state, command), state


def first_difference(steps: Iterable[Step]) -> str:
    """Return the first thing that comes out otherwise than it was recorded; empty if nothing does."""
    for number, step, command, outcome, state in replayed(steps):
        refused = outcome.refusal.code if outcome.refusal else ""
        found = [*differences(step.refused, refused, "refusal")]
        found += differences(_rows.decode(step.rows), outcome.rows, "rows")
        if step.state:
            found += differences(tables(decode_image([step.state])[0]), tables(state), "state")
        if found:
            return f"step {number}, {type(command).__name__}: {found[0]}"
    return ""


def tables(state: ClusterState) -> dict[str, object]:
    """Return everything that is agreed by name."""
    copy = copy_state(state)
    values = {name: getattr(copy, name) for name in copy.__struct_fields__}
    return {name: dict(it) if isinstance(it, Mapping) else it for name, it in values.items()}


def differences(then: object, now: object, path: str) -> Iterator[str]:
    """Yield what differs between two values, by the path to it. The order of tables counts."""
    if then == now and not isinstance(then, dict):
        return
    if isinstance(then, dict) and isinstance(now, dict):
        if [*then] != [*now]:
            yield from differences([*then], [*now], f"keys of {path}")
        for key in then.keys() & now.keys():
            yield from differences(then[key], now[key], f"{path}[{key!r}]")
    elif isinstance(then, msgspec.Struct) and type(then) is type(now):
        for name in then.__struct_fields__:
            yield from differences(getattr(then, name), getattr(now, name), f"{path}.{name}")
    elif isinstance(then, list | tuple) and isinstance(now, list | tuple) and len(then) == len(now):
        for index, pair in enumerate(zip(then, now, strict=True)):
            yield from differences(*pair, f"{path}[{index}]")
    else:
        yield f"{path} was {then!r} and is {now!r}"


def results(journals: Iterable[Journal]) -> bytes:
    """Return, by step, all that nodes must agree on. A journal itself records no text or digest."""
    found = {
        f"{name}, step {number}, {type(command).__name__}": {
            # Of a stored outcome's kind, nodes read only whether it is unchanged.
            "is_unchanged": outcome.is_unchanged,
            "outcome": msgspec.msgpack.decode(encode_outcome(outcome))[1:],
            "rows": outcome.rows,
            "audit": audit_entries(state, number, command, outcome),
            "digest": state.digest(),
        }
        for name, steps in journals
        for number, _, command, outcome, state in replayed(steps)
    }
    return msgspec.msgpack.encode(found)


def main(*words: str) -> str | None:
    journals = read_journals(Path(words[-1]))
    if words[0] == "--results":
        sys.stdout.buffer.write(results(journals.items()))
        return None
    found = {name: first_difference(steps) for name, steps in journals.items()}
    return "\n".join(f"In {name!r}, {text}" for name, text in found.items() if text) or None


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
