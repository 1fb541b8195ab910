import pytest
from kinds import KINDS
from stage import Stage


@pytest.fixture
def stage(worker, cleanup, tmp_path):
    return cleanup.enter_context(Stage(KINDS[worker], tmp_path))
