"""Scenarios in which one job must not affect the jobs that run beside it or after it in the same process."""

from processes import wait_until
from stage import scenario
from test_supervision import FOREVER, subprocesses, wait_for_another_process


@scenario("supervisor")
def test_subprocess_of_another_job(stage):
    """A task stops at its limit while a later job runs subprocesses. It is retried at once, in the same process."""
    stage.start({"webhook": {"time_limit": 3, "max_attempts": 2, "backoff": 0.1}, "video": {}})
    stage.worker()
    video = stage.begin("video", "hold", f"shell:{FOREVER}")
    webhook = stage.begin("webhook", f"release:{video.name}", "obey")
    stage.check_end(webhook, "failed", starts=2)
    assert stage.probe() == stage.wait("spawned", video).pid, "the process was replaced"
    assert subprocesses(stage, video)


def check_subprocess_ends_at_limit(stage, step):
    stage.start({"video": {"time_limit": 2, "max_attempts": 1}})
    stage.worker()
    video = stage.enqueue("video", "sleep:0.01", f"{step}:{FOREVER}", "obey")
    stage.wait("spawned", video)
    stage.check_end(video, "failed", starts=1)
    wait_until(lambda: not subprocesses(stage, video), "no subprocess is left")


@scenario("supervisor")
def test_shell_at_time_limit(stage):
    """A task kills its shell at the limit, but not the shell's child. That ends with the job."""
    check_subprocess_ends_at_limit(stage, "shell")


@scenario("supervisor")
def test_orphan_at_time_limit(stage):
    """A subprocess that has lost its parent before the limit ends with the job."""
    check_subprocess_ends_at_limit(stage, "background")


@scenario("python")
def test_fork_at_time_limit(stage):
    """A subprocess that a task has started with `os.fork` ends with the job."""
    check_subprocess_ends_at_limit(stage, "fork")


@scenario("python", "event-loop")
def test_to_thread_at_time_limit(stage):
    """No attempt starts while the thread of the last one runs on. The thread of a healthy job is not blamed."""
    limited = {"time_limit": 0.5, "max_attempts": 2, "backoff": 0.1}
    stage.start({"webhook": limited, "report": {"time_limit": FOREVER}})
    stage.worker()
    report = stage.begin("report", "to-thread", "hold")
    stage.check_end(stage.enqueue("webhook", "obey"), "failed", starts=2)
    webhook = stage.begin("webhook", "to-thread", "hang")
    wait_for_another_process(stage, webhook)
    assert len(stage.events("started", webhook)) == 1, "two attempts run at once"
    stage.finish_once(report)
    stage.check_end(webhook, "failed", starts=2)


@scenario("interpreted")
def test_context_variable(stage):
    """A task does not see the context variable that the previous one has set."""
    stage.start({"mail": {}}, slots=1)
    mails = [stage.enqueue("mail", "log-in") for _ in range(3)]
    stage.worker()
    stage.finish_once(*mails)
    assert [event.detail for event in stage.events("user")] == ["nobody"] * 3


@scenario("python")
def test_memory_of_failed_tasks(stage):
    """The local variables of a task that has failed are freed without a garbage collection."""
    stage.start({"video": {"max_attempts": 2, "backoff": 0.1, "time_limit": 1}})
    stage.worker()
    for video in [stage.enqueue("video", "allocate", step) for step in ("fail", "obey")]:
        stage.wait("freed", video, 2)


@scenario(plain=True)
def test_task_named_pattern(stage):
    """The server would read `FROM pattern other` as a pattern."""
    stage.start({})
    stage.application["tasks"] = {"pattern": {}, "other": {}}
    stage.worker()
    for task in ("pattern", "other") * 3:
        stage.wait("done", stage.enqueue(task))
