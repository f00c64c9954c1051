"""A flow's picture: who follows stands lower, nothing covers anything, and a line leads to each."""

import random
from itertools import pairwise
from types import SimpleNamespace

import pytest

from croncord.features.workflows.graph import BOX_HEIGHT, BOX_WIDTH, PARTS_MAX, flow_picture


def parts(**after):
    return [SimpleNamespace(job=name, after=list(before)) for name, before in after.items()]


def test_two_branches_that_join_fit_on_a_phone():
    picture = flow_picture(parts(a="", b="a", c="a", d="bc", e="da"))
    assert picture.width <= 256
    places = {box.part.job: (box.x, box.y) for box in picture.boxes}
    assert places["b"][1] == places["c"][1] > places["a"][1]
    assert places["a"][0] == places["d"][0] == places["e"][0]
    assert len(picture.lines) == 5  # from a to e another way leads


def test_one_part_or_too_many_have_no_picture():
    assert flow_picture(parts(a="")) is None
    many = parts(**{str(number): "" for number in range(PARTS_MAX + 1)})
    assert flow_picture(many) is None


def test_a_long_name_is_cut():
    long = parts(**{"x" * 60: "", "b": ["x" * 60]})
    assert flow_picture(long).boxes[0].label.endswith("x…")


@pytest.mark.parametrize("seed", range(40))
def test_boxes_never_touch_and_lie_within_the_picture(seed):
    rng = random.Random(seed)
    count = rng.randint(2, 40)
    picture = flow_picture(
        [
            SimpleNamespace(
                job=str(n),
                after=[str(it) for it in rng.sample(range(n), min(n, rng.randint(0, 3)))],
            )
            for n in range(count)
        ]
    )
    assert len(picture.boxes) == count
    for box in picture.boxes:
        assert 0 <= box.x <= picture.width - BOX_WIDTH
        assert 0 <= box.y <= picture.height - BOX_HEIGHT
    rows = {}
    for box in picture.boxes:
        rows.setdefault(box.y, []).append(box.x)
    for xs in rows.values():
        xs.sort()
        assert all(right - left > BOX_WIDTH for left, right in pairwise(xs))
