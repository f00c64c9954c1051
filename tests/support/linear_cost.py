"""A check that work grows in proportion to its input, by a ratio of CPU times."""

import gc
import time

FACTOR = 16
"""The small input is shorter by this factor; quadratic work differs by its square."""
NOISE_SECONDS = 0.25


def assert_linear(work, size: int) -> None:
    """Fail if `work(size)` takes over four times the CPU time that a small input predicts."""
    small, large = _cpu_seconds(work, size // FACTOR), _cpu_seconds(work, size)
    assert large < 4 * FACTOR * small + NOISE_SECONDS, (
        f"{FACTOR} times the input took {large:.3f} s of CPU time instead of {small:.3f} s"
    )


def _cpu_seconds(work, size: int) -> float:
    gc.disable()  # a collection costs what other tests have left in memory
    try:
        begun = time.thread_time()
        work(size)
        return time.thread_time() - begun
    finally:
        gc.enable()
