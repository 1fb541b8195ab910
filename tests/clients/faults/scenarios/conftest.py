import pytest
from kinds import KINDS, PLAIN
from stage import Stage


@pytest.fixture
def stage(worker, cleanup, tmp_path):
    return cleanup.enter_context(Stage(PLAIN if worker == "plain" else KINDS[worker], tmp_path))
