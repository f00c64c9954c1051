"""Encryption of unmasked output values, which only downstream scripts may read.

Each output whose visible value contains `***` has an encrypted value, even if the script printed
the asterisks itself. A stored record can lack it, and the unmasked value is then unknown.
"""

from collections.abc import Collection, Iterable
from typing import NamedTuple

import msgspec

from croncord.domain.runs.record import Messages, Run
from croncord.errors import StoreError
from croncord.node.shim.output_record import MASKED
from croncord.protocol.ports import ProcessEnd, Vault
from croncord.state.state import ClusterState
from croncord.state.workflows.inheritance import may_receive_secrets
from croncord.text.credentials import Credential
from croncord.text.script_outputs import IN_ITEMS


class _Unmasked(msgspec.Struct, frozen=True):
    values: dict[str, str]
    secrets: tuple[str, ...]
    credentials: tuple[Credential, ...] = ()


class UnmaskedOutputs(NamedTuple):
    """The outputs of a run, as its script printed them."""

    values: dict[str, str]
    secrets: set[str]
    """Parts of the values that must be masked."""
    errors: dict[str, str]
    """Why an output is unavailable, by name."""
    credentials: list[Credential]
    """The recognized credentials in the values."""


def audience(state: ClusterState, run: Run | None) -> tuple[str, ...] | None:
    """Return `Messages.sealed_for` of a run: its job's tags, unless every job may use its secrets."""
    job = state.job_version(run.job_id, run.job_version) if run else None
    if run is None or job is None:
        return ()
    secrets = [state.secrets.get(name) for name in job.spec.secrets]
    may_be_limited = run.upstream or any(it is None or it.tags for it in secrets)
    return job.spec.tags if run.secrets or (job.spec.tags and may_be_limited) else None


def sealed_messages(
    end: ProcessEnd, vault: Vault | None, sealed_for: tuple[str, ...] | None
) -> Messages:
    """Return the messages of a run, with its unmasked outputs encrypted."""
    if not end.unmasked_outputs or vault is None:
        return end.messages
    sealed = {
        name: vault.seal(output_label(end.key.run_id, name), text)
        for name, text in end.unmasked_outputs.items()
    }
    return msgspec.structs.replace(end.messages, sealed_outputs=sealed, sealed_for=sealed_for)


def true_outputs(
    run: Run, vault: Vault | None, tags: Collection[str], *, may_be_masked: bool
) -> UnmaskedOutputs:
    """Decrypt the outputs of a run for a job with these tags.

    `may_be_masked` is false if the run is known to have no secrets.
    """
    found = UnmaskedOutputs({}, set(), {}, [])
    for name, visible in run.messages.outputs.items():
        sealed = run.messages.sealed_outputs.get(name)
        if sealed is not None and vault is not None:
            try:
                text = vault.open(output_label(run.id, name), sealed)
            except StoreError:
                found.errors[name] = "was encrypted with another cluster secret"
                continue
            unmasked = msgspec.json.decode(text, type=_Unmasked)
            if unmasked.secrets and not _is_trusted(run, tags):
                found.errors[name] = "contains a secret, and the two jobs have no tag in common"
                continue
            found.values.update(unmasked.values)
            found.secrets.update(unmasked.secrets)
            found.credentials.extend(unmasked.credentials)
        elif sealed is not None or (may_be_masked and MASKED in visible):
            found.errors[name] = "was masked, and its true value was not stored"
        else:
            found.values[name] = visible
    return found


def item_credentials(run: Run, vault: Vault | None, item: str) -> list[Credential]:
    """Return the credentials that a run has passed on in this item of its list, or in its own."""
    sealed = run.messages.sealed_outputs.get(IN_ITEMS)
    if sealed is None or vault is None:
        return []
    try:
        text = vault.open(output_label(run.id, IN_ITEMS), sealed)
    except StoreError:  # a guess never fails a run
        return []
    return _in_items(text, (run.item, item))


def only_for_items(text: str, items: Collection[str]) -> str:
    """Return the decrypted `IN_ITEMS` without the credentials of other items."""
    return msgspec.json.encode(_Unmasked({}, (), tuple(_in_items(text, items)))).decode()


def _in_items(text: str, items: Collection[str]) -> list[Credential]:
    passed = msgspec.json.decode(text, type=_Unmasked).credentials
    return [it for it in passed if any(it.value in item for item in items)]


def withheld_unless_for(text: str, run: Run, readers: Iterable[Collection[str]]) -> str:
    """Return the decrypted output, or a placeholder if none of the readers may see it."""
    has_secrets = msgspec.json.decode(text, type=_Unmasked).secrets
    if not has_secrets or any(_is_trusted(run, tags) for tags in readers):
        return text
    return msgspec.json.encode(_Unmasked({}, (MASKED,))).decode()


def _is_trusted(run: Run, tags: Collection[str]) -> bool:
    sealed_for = run.messages.sealed_for
    return sealed_for is None or may_receive_secrets(tags, sealed_for)


def output_label(run_id: str, name: str) -> str:
    """Return the name under which an output is encrypted."""
    return f"output:{run_id}:{name}"
