"""Scenarios in which a limit, a crash or an exit of the worker must not harm its other jobs."""

import re
from subprocess import Popen

from distant_proxy import DistantProxy
from processes import wait_until
from stage import Job, Stage, fields, is_running, scenario


def check_only_crasher_fails(stage: Stage, worker: Popen[bytes], crasher: Job, healthy: list[Job]) -> None:
    """Restart the worker whenever it has ended, as systemd does, until all jobs have ended."""
    workers = [worker]

    def have_all_ended() -> bool:
        if workers[-1].poll() is not None:
            workers.append(stage.worker(waits=False))
        return not stage.nodes[0].unfinished("mail")

    wait_until(have_all_ended, "all jobs have ended")
    stage.check_end(crasher, "failed")
    for job in healthy:
        stage.check_end(job, "succeeded")
    assert stage.nodes[0].ask("QLEN", "mail.dead") == 1


@scenario()
def test_idle_limited_task(stage: Stage) -> None:
    """A task with a concurrency of 1 and no jobs does not make the worker fetch the others one by one."""
    stage.start({"video": {"concurrency": 1}, "mail": {}}, slots=100, server={"is_hidden": True})
    mails = [stage.enqueue("mail", "hold") for _ in range(100)]
    # A fetch of one job competes with a fetch of a batch. Without latency, thread scheduling would decide their shares.
    proxy = stage.enter_context(DistantProxy(stage.nodes[0].port))
    stage.worker(url=proxy.url)
    stage.wait("started", None, len(mails))
    fetches = int(re.findall(rb"cmdstat_getjob:calls=(\d+)", stage.nodes[0].ask("INFO", "commandstats"))[0])
    assert fetches < len(mails) / 2, f"{fetches} fetches"
    stage.finish_once(*mails, stage.enqueue("video"))
    print(f"{fetches} fetches")


@scenario(plain=True)
def test_crash_beside_others(stage: Stage) -> None:
    """A job that kills its process is dead-lettered alone."""
    stage.start({"mail": {"lease": 2, "max_attempts": 3, "backoff": 0.1}}, slots=10)
    healthy = [stage.enqueue("mail", "sleep:0.6") for _ in range(4)]
    crasher = stage.enqueue("mail", "sleep:0.2", "crash")
    healthy += [stage.enqueue("mail", "sleep:0.6") for _ in range(5)]
    check_only_crasher_fails(stage, stage.worker(waits=False), crasher, healthy)


@scenario(plain=True)
def test_crash_with_all_slots_busy(stage: Stage) -> None:
    """One of eight running jobs kills the process, so all eight return together. The other seven finish."""
    stage.start({"mail": {"lease": 2, "max_attempts": 3, "backoff": 0.1}}, slots=8)
    crasher = stage.enqueue("mail", "hold", "sleep:0.2", "crash")
    healthy = [stage.enqueue("mail", "hold", "sleep:0.6") for _ in range(7)]
    worker = stage.worker()
    pids = [stage.wait("started", job).pid for job in [crasher, *healthy]]
    stage.release(crasher)
    wait_until(lambda: not is_running(pids[0]), "the process has crashed")
    for job in healthy:
        stage.release(job)
    check_only_crasher_fails(stage, worker, crasher, healthy)


@scenario("in-place")
def test_long_job_beside_suspect(stage: Stage) -> None:
    """A long job does not keep a suspect waiting, and neither of them stops new jobs."""
    stage.start({"video": {"max_attempts": 2, "backoff": 0.1}, "report": {}})
    video, report = stage.enqueue("video", "hold"), stage.enqueue("report", "hold")
    stage.nodes[0].ask("GETJOB", "LEASE", "100ms", "FROM", "video")
    stage.worker()
    stage.wait("started", video)
    assert "the worker has disconnected" in repr(stage.nodes[0].ask("SHOW", video.id, "HISTORY"))
    stage.probe()
    stage.finish_once(video, report)


@scenario("rust")
def test_dropped_worker(stage: Stage) -> None:
    """An application that drops its worker and exits gives the jobs back, and they use up no attempt."""
    stage.start({"report": {"max_attempts": 1}})
    worker = stage.worker(drops_worker=True)
    reports = [stage.begin("report", "hold") for _ in range(3)]
    stage.stop(worker)
    for report in reports:
        assert fields(stage.nodes[0].ask("SHOW", report.id))["state"] == b"queued", "the job is still leased"
        stage.release(report)
    stage.worker()
    for report in reports:
        stage.check_end(report, "succeeded", starts=2)


@scenario("rust")
def test_thread_outlasts_time_limit(stage: Stage) -> None:
    """The next attempt waits for the thread of the last one, while other jobs run."""
    stage.start({"video": {"time_limit": 0.2, "max_attempts": 3, "backoff": 0.1}})
    stage.worker()
    video = stage.begin("video", "thread:2")
    stage.probe()
    stage.check_end(video, "failed")
    words = [event.word for event in stage.events(job=video)]
    assert words == ["started", "returned"] * 3, words
