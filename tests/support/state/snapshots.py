"""Snapshots of a cluster state, in the format that nodes store and send."""

from unittest import mock

from croncord.state.image import decode_image, encode_image
from croncord.state.snapshot import copy_state
from croncord.state.state import ClusterState


def snapshot_of(state: ClusterState) -> bytes:
    return b"".join(encode_image(copy_state(state), []))


def load_snapshot(data: bytes) -> ClusterState:
    # A node keeps its state until it exits. A test loads thousands, which must be collected.
    with mock.patch("gc.freeze"):
        state, _ = decode_image([data])
    return state


def through_snapshot(state: ClusterState) -> ClusterState:
    """Return the state that a node has after it saved this one and restarted."""
    return load_snapshot(snapshot_of(state))
