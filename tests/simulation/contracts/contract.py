"""Runs one test on several implementations, each on the event loop that it needs."""

import asyncio

import pytest

from tests.simulation.cluster.loop import simulate


class Rig:
    """An implementation with its surroundings. The subclasses for one port have the same methods."""

    is_simulated = False

    def __init__(self, directory, monkeypatch):
        self.directory, self.monkeypatch = directory, monkeypatch

    async def open(self):
        raise NotImplementedError

    async def close(self):
        """Release what `open` took."""


def contract(*rigs):
    """Turn a coroutine function of a `Rig` into a test for each of these."""

    def decorate(play):
        @pytest.mark.parametrize("rig_type", rigs)
        def test(rig_type, tmp_path, monkeypatch):
            async def played():
                rig = rig_type(tmp_path, monkeypatch)
                await rig.open()
                try:
                    await play(rig)
                finally:
                    await rig.close()

            (simulate if rig_type.is_simulated else asyncio.run)(played())

        return test

    return decorate


def missing_from(part, port):
    """Return the names in a `Protocol` that the part lacks."""
    names = (it for it in dir(port) if not it.startswith("_"))
    return {it for it in names if not hasattr(part, it)}
