"""Today's workers run the jobs that the package of each release has added. ../recorded has them."""

import pytest
import recordings


@pytest.mark.short
def test_recorded_jobs_run(app, node):
    assert (records := recordings.load(type(app).__name__.lower()))
    for _, _, commands in records:
        recordings.replay(node, commands)
    worker = app.work()
    app.wait_for(len(records))
    app.stop(worker)
    assert (app.names(), node.unfinished(app.queue)) == (["größe ✓"] * len(records), [])
