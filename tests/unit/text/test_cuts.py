from itertools import accumulate

from hypothesis import given
from hypothesis import strategies as st

from croncord.text.cuts import SEQUENCE_BYTES_MAX, cut_after, cut_before

UNITS = ["a", "\n", "é", "█", "🙂", "\x1b[38;5;9m", "\x1b(B", "\x1b]0;é\x07", "\x1b]8;;u\x1b\\"]


@given(st.lists(st.sampled_from(UNITS).map(str.encode), max_size=8))
def test_cuts_are_at_the_nearest_ends_of_characters_and_sequences(units):
    data, ends = b"".join(units), [0, *accumulate(map(len, units))]
    for index in range(len(data) + 1):
        assert cut_before(data, index) == max(end for end in ends if end <= index)
        assert cut_after(data, index) == min(end for end in ends if end >= index)


def test_sequence_that_never_ends_is_cut():
    data = b"\x1b]" + b"x" * 3 * SEQUENCE_BYTES_MAX
    assert cut_before(data, len(data)) == len(data)
    assert cut_after(data, 5) <= 5 + SEQUENCE_BYTES_MAX
