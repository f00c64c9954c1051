"""The compiled shim builds where the kernel headers are missing, as with musl."""

import subprocess

import pytest

from croncord.node.process.launcher import PROGRAM
from tests.support.prerequisites import require


@pytest.mark.heavy
def test_the_shim_builds_without_kernel_headers(tmp_path):
    sources = sorted(PROGRAM.parent.glob("*.c"))
    program = tmp_path / "zygote"
    subprocess.run(
        [require("musl-gcc"), "-std=gnu11", "-Werror", "-static", "-o", program, *sources],
        check=True,
    )
    usage = subprocess.run([program], capture_output=True, check=False)
    assert usage.returncode == 2
