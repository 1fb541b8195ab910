"""Scenarios for a job that outlasts its lease. The worker has free slots, so it would get a job that has lost one."""

from processes import wait_until
from stage import Stage, fields, scenario
from test_declarations import every_second, wait_for_ticks

# Workers renew a lease after a third of it, so these renewals span more than one.
RENEWALS = 5


@scenario(plain=True)
def test_lease_that_only_the_worker_states(stage: Stage) -> None:
    """The worker renews that lease. A stopping worker finishes the job, and does not run it twice."""
    stage.start({"video": {}})
    [node] = stage.nodes
    worker = stage.worker(tasks={"video": {"lease": 3}})
    video = stage.begin("video", "hold")
    wait_until(lambda: node.renewals() >= RENEWALS, "the job has outlasted its lease")
    worker.terminate()
    stage.finish_once(video)
    stage.check_clean_exit(worker)


@scenario("schedules", plain=True)
def test_failover_during_a_long_job(stage: Stage) -> None:
    """The worker's node is killed. The job keeps its lease and runs once, and schedules and new jobs go on."""
    stage.start({"video": {"lease": 6}}, nodes=3, schedules=every_second("tick"))
    stage.worker()
    video = stage.begin("video", "hold")
    [lost] = [node for node in stage.nodes if fields(node.ask("SHOW", video.id, "WORKER"))["in-flight"]]
    wait_for_ticks(stage, "tick", 1)
    lost.kill()
    others = [node for node in stage.nodes if node is not lost]
    wait_until(lambda: sum(node.renewals() for node in others) >= RENEWALS, "the job has outlasted its lease")
    stage.finish_once(video)
    stage.probe()
    wait_for_ticks(stage, "tick")
