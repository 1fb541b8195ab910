"""The worker that the kind `plain` runs is the one in the clients guide."""

import os
import re

import pytest
from installations import ROOT
from kinds import EXAMPLE

GUIDE = ROOT / "docs/guides/clients.md"
BLOCK = re.compile(r"(?<=^```python task_worker\.py\n).*?(?=^```$)", re.M | re.S)

pytestmark = [pytest.mark.short, pytest.mark.parametrize("worker", ["plain"])]


def test_the_guide_shows_the_file(worker: str) -> None:
    source = EXAMPLE.read_text()
    if "UPDATE_GOLDEN" in os.environ:
        GUIDE.write_text(BLOCK.sub(lambda _: source, GUIDE.read_text(), count=1))
    assert BLOCK.findall(GUIDE.read_text()) == [source], "the guide is out of date; run this test with UPDATE_GOLDEN=1"


def test_it_has_at_most_100_lines(worker: str) -> None:
    assert len(EXAMPLE.read_text().splitlines()) <= 100
