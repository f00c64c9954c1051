"""Request IDs that also identify the content of a request."""

from croncord.state import requests
from croncord.state.requests import AppliedRequests, with_content

PLAIN = bytes(range(16))
VARIANT = with_content(PLAIN, b"digest of the content")


def test_a_variant_is_found_by_its_plain_id_also_after_a_snapshot():
    applied = AppliedRequests()
    assert applied.variant_of(PLAIN) is None
    applied.note(VARIANT)
    assert len(VARIANT) == len(PLAIN)
    assert applied.variant_of(PLAIN) == AppliedRequests(applied.copy()).variant_of(PLAIN) == VARIANT


def test_a_variant_is_forgotten_with_its_id(monkeypatch):
    monkeypatch.setattr(requests, "REQUESTS_KEPT", 1)
    applied = AppliedRequests([VARIANT])
    applied.note(bytes(16))
    assert applied.variant_of(PLAIN) is None
