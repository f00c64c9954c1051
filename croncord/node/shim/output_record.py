"""Records a script's outputs in the shim, before masking and the log limit can change them.

The daemon reads outputs from the stored log. If that would give a wrong result, the shim leaves
a record in the run directory, a JSON object with these keys:

    outputs    name -> value, as users may see it
    rejected   name -> cause
    unmasked   name -> JSON text, see `unmasked_output`; the daemon encrypts it. Also `IN_ITEMS`
    items      the `::item` values, and `items_error`; a stored record can lack both
    warnings   the texts of the `::warning` lines; a stored record can lack it

The shim imports this module, so it uses only the standard library.
"""

import json
import os
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from croncord.node.shim.secret_masking import STARS, Mask
from croncord.protocol.log_frames import STDERR, STDOUT, decode_frames
from croncord.text.credential_masking import CredentialMask, with_spellings
from croncord.text.credentials import CHARACTERS_MIN, Credential
from croncord.text.script_outputs import (
    IN_ITEMS,
    PASSES_CREDENTIAL,
    REJECTED_MAX,
    UNNAMED,
    CommandLines,
    Items,
    Outputs,
    warning_in,
    with_annotation,
)

MASKED: Final = STARS.decode()
INCOMPLETE: Final = {UNNAMED: "the node could not write to its disk, so outputs may be missing"}
ITEMS_INCOMPLETE: Final = "the node could not write to its disk, so items may be missing"

_READ_BYTES: Final = 256 * 1024


def unmasked_output(
    values: Mapping[str, str], secrets: Iterable[str] = (), credentials: Iterable[Credential] = ()
) -> str:
    """Encode unmasked names and values, with the substrings that downstream runs must mask.

    Of `credentials`, only those in the values are included, in the form that they have there.
    """
    encoded: dict[str, object] = {"values": values, "secrets": sorted(secrets)}
    if passed := _credentials_in(values.values(), credentials):
        encoded["credentials"] = passed
    return json.dumps(encoded, ensure_ascii=False)


def _credentials_in(values: Iterable[str], credentials: Iterable[Credential]) -> list[Credential]:
    text = "\n".join(values)
    return [it for it in credentials if it.value in text]


class _Reader:
    def __init__(self) -> None:
        self._lines = CommandLines()
        self._outputs = Outputs()
        self.items = Items()
        self.warnings: tuple[str, ...] = ()

    def feed(self, stream: int, data: bytes) -> None:
        for line in self._lines.feed(stream, data):
            self._read(line)

    def end(self) -> Outputs:
        for line in self._lines.end():
            self._read(line)
        return self._outputs

    def _read(self, line: bytes) -> None:
        self._outputs.read(line)
        self.items.read(line)
        if warning := warning_in(line):
            self.warnings = with_annotation(self.warnings, warning)


class OutputRecorder:
    """Reads each stream before and after masking. Users see only text from the masked one.

    A recognized credential never rejects an output or item, and never fails a run.
    """

    def __init__(
        self,
        secrets: Iterable[str] = (),
        external: Mapping[str, str] | None = None,
        of_host: Sequence[Credential] = (),
        of_job: Sequence[Credential] = (),
        item: str = "",
    ) -> None:
        """`external` has those of the secrets, by name, that no output may contain.

        The credentials of the host and the job are a guess. They change what users see, and nothing else.
        `item` is the run's own, which downstream runs get too.
        """
        self._item = item
        self._external = external or {}
        self._secrets = tuple(secrets)
        self._of_host = of_host
        self._credentials = [*of_job, *of_host]
        self._credential_mask = CredentialMask(self._credentials)
        self._secret_masks = {
            it: Mask(self._secrets) for it in (STDOUT, STDERR) if self._credentials
        }
        """They replace the masks of the log, which also hide the credentials."""
        self._raw = _Reader()
        self._masked = _Reader() if self._secrets else self._raw
        self._is_complete = True

    def feed_raw(self, stream: int, data: bytes) -> None:
        self._raw.feed(stream, data)
        if self._secrets and self._credentials:
            self._masked.feed(stream, self._secret_masks[stream].feed(data))

    def feed_masked(self, stream: int, data: bytes) -> None:
        if self._secrets and not self._credentials:
            self._masked.feed(stream, data)

    def catch_up(self, spool: int, *, is_complete: bool) -> None:
        """Parse the spool written by the compiled shim, which never runs scripts with secrets."""
        self._is_complete = is_complete
        try:
            with open(f"/proc/self/fd/{spool}", "rb") as file:  # noqa: PTH123  no pathlib in a shim
                at = 0
                while True:
                    frames, size = decode_frames(os.pread(file.fileno(), _READ_BYTES, at))
                    if not frames:
                        return
                    at += size
                    for frame in frames:
                        if frame.is_output:
                            self._raw.feed(frame.stream, frame.payload)
        except OSError:
            self._is_complete = False

    def record(self, *, is_log_complete: bool) -> dict[str, Any] | None:
        """Return the record, or None if the stored log gives the same result."""
        for stream, mask in self._secret_masks.items():
            self._masked.feed(stream, mask.end())
        raw = self._raw.end()
        masked = self._masked.end()
        outputs, changed, rejected = self._compare(raw, masked)
        items = self._raw.items
        warnings = self._masked.warnings
        if not items.error and items.values != self._masked.items.values:
            items.reject("an item contains a secret")
        if self._has_credential([*raw.values.values(), *items.values]):
            warnings = with_annotation(warnings, PASSES_CREDENTIAL)
        if not self._is_complete:
            items.reject(ITEMS_INCOMPLETE)
            rejected |= INCOMPLETE
        forms = with_spellings(self._credentials)
        in_items = _credentials_in((self._item, *items.values), forms)
        has_corrections = changed or rejected or items.error or in_items
        has_results = outputs or items.values or warnings
        # The log may have lost `::output` lines, or have credentials masked in them.
        is_log_exact = is_log_complete and not self._credentials
        is_needed = has_corrections or (has_results and not is_log_exact)
        if not is_needed:
            return None
        mask = Mask(self._secrets)
        unmasked = {
            name: unmasked_output(values, _secrets_in(values, outputs[name], mask), forms)
            for name, values in changed.items()
        }
        if in_items:
            unmasked[IN_ITEMS] = json.dumps({"values": {}, "secrets": [], "credentials": in_items})
        return {
            "outputs": {name: self._without_credentials(it) for name, it in outputs.items()},
            "rejected": rejected,
            "unmasked": unmasked,
            "items": [*items.values],
            "items_error": items.error,
            "warnings": tuple(map(self._without_credentials, warnings)),
        }

    def _compare(
        self, raw: Outputs, masked: Outputs
    ) -> tuple[dict[str, str], dict[str, dict[str, str]], dict[str, str]]:
        """Return the visible outputs, the originals of those that masking changes, and the rejected.

        All three are keyed by the name that users see. Several names that contain a secret share one.
        """

        def shown(name: str) -> str:
            return name if name in masked.values or name in masked.rejected else MASKED

        outputs: dict[str, str] = {}
        changed: dict[str, dict[str, str]] = {}
        for name, value in raw.values.items():
            visible = outputs[shown(name)] = masked.values.get(name, MASKED)
            # Users do not see a credential, but downstream runs get the real value.
            if visible != value or MASKED in self._without_credentials(visible):
                changed.setdefault(shown(name), {})[name] = value
        rejected = {self._without_credentials(shown(name)): it for name, it in raw.rejected.items()}
        for name, secret in _external_secrets_in(changed, self._external).items():
            del outputs[name], changed[name]
            rejected[name if len(rejected) < REJECTED_MAX else UNNAMED] = (
                f"it contains the external secret {secret}, which is never stored; "
                "add that secret to the downstream job instead"
            )
        return outputs, changed, rejected

    def _has_credential(self, values: Iterable[str]) -> bool:
        """Whether a value contains one of the host's credentials.

        Ignore a password that is an ordinary word, which a value may be too.
        """
        text = "\n".join(values)
        return any(it.search == "anywhere" and it.value in text for it in self._of_host)

    def _without_credentials(self, text: str) -> str:
        return self._credential_mask.masked(text) if self._credentials else text


def _external_secrets_in(
    changed: Mapping[str, Mapping[str, str]], external: Mapping[str, str]
) -> dict[str, str]:
    """Return the name of an external secret for each masked output that contains one."""
    found: dict[str, str] = {}
    for secret, text in external.items():
        # A first line that is too short to be masked alone can still end an output.
        mask = Mask([text])
        first_line = text.strip().partition("\n")[0].strip()
        for shown, values in changed.items():
            lines = (f"::output {name}={value}" for name, value in values.items())
            if any(mask.find(line) or line.endswith(first_line) for line in lines):
                found[shown] = secret
    return found


def _secrets_in(values: Mapping[str, str], visible: str, mask: Mask) -> set[str]:
    secrets: set[str] = set()
    for name, value in values.items():
        found = {*mask.find(name), *mask.find(value)}
        if not found.issuperset(mask.find(f"{name}={value}")):  # a secret includes the `=`
            found |= {name, value}
        elif not found and value != visible:  # a secret continues on the next line
            found = {value}
        secrets |= {it for it in found if len(it) >= CHARACTERS_MIN}
    return secrets
