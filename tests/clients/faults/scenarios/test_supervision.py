"""Scenarios in which a task, a hook or a signal is the culprit, and the worker must protect the other jobs."""

import contextlib
import http.client
import os
import re
import signal
import time

from processes import PATIENCE, free_port, wait_until
from stage import as_process_one, children, fields, is_running, scenario

#: Seconds that no scenario lasts.
FOREVER = 600


def check_undisturbed(stage, job):
    [start, *repeats] = stage.events("started", job)
    assert not repeats, f"{job.name} has started again"
    assert is_running(start.pid), f"the process of {job.name} has ended"


def wait_for_another_process(stage, job):
    """Wait until new jobs run in another process than this job does."""
    pid = stage.wait("started", job).pid
    wait_until(lambda: stage.probe() != pid, f"the process of {job.name} is replaced")
    return pid


@scenario("aborts")
def test_hung_task(stage):
    """Webhooks keep exceeding their limit. The long reports beside them outlast the grace period, and run once."""
    tasks = {"webhook": {"time_limit": 0.5, "max_attempts": 1}, "report": {"time_limit": FOREVER}, "export": {}}
    stage.start(tasks, grace=1)
    stage.worker()
    healthy, webhooks = [], []
    for task in ("report", "export", "report"):
        healthy.append(stage.begin(task, "hold"))
        webhooks.append(stage.begin("webhook", "hang"))
        if "supervisor" in stage.kind.features:
            wait_for_another_process(stage, webhooks[-1])
    stage.observe(3, lambda: [check_undisturbed(stage, job) for job in healthy])
    stage.probe()
    stage.finish_once(*healthy)
    for job in webhooks:
        stage.check_end(job, "failed", starts=1)


@scenario("supervisor", short=True)
def test_retiring_process(stage):
    """A process with a hung task takes no new job once it is replaced, and exits when its healthy job has ended."""
    stage.start({"webhook": {"time_limit": 0.3, "max_attempts": 1}, "report": {}}, grace=0.2)
    stage.worker()
    report, webhook = stage.begin("report", "hold"), stage.begin("webhook", "hang")
    retiring = wait_for_another_process(stage, webhook)
    last_seen_fetching = time.monotonic()

    def has_stopped_fetching():
        """Its last GETJOB may begin after the replacement's first. A pause between two is no end."""
        nonlocal last_seen_fetching
        check_undisturbed(stage, report)
        if stage.nodes[0].blocked_clients("probe") > 1:
            last_seen_fetching = time.monotonic()
        return time.monotonic() > last_seen_fetching + 1

    wait_until(has_stopped_fetching, "only the replacement waits for jobs")
    assert retiring not in [stage.probe() for _ in range(10)], "the retiring process has taken a job"
    stage.finish_once(report)
    wait_until(lambda: not is_running(retiring), "the retiring process exits")
    stage.check_end(webhook, "failed", starts=1)


@scenario("supervisor")
def test_max_tasks(stage):
    """Fetching goes on while long jobs keep more processes from exiting than may retire at a time."""
    stage.start({"report": {}}, grace=1)
    stage.worker("--max-tasks", 2)
    reports = []
    for _ in range(6):
        reports.append(stage.begin("report", "hold"))
        for _ in range(3):
            stage.probe()
    stage.finish_once(*reports)
    last = stage.probe()
    wait_until(lambda: stage.probe() != last, "processes are replaced again")


def block_beside_mail(stage, step):
    stage.start({"computation": {"time_limit": 120}, "mail": {"time_limit": 2, "max_attempts": 1}})
    stage.worker()
    computation = stage.begin("computation", "hold", f"{step}:10")
    mail = stage.enqueue("mail", f"release:{computation.name}", "sleep:0.3")
    stage.finish_once(computation, mail)
    stage.probe()


def block_beyond_lease(stage, step):
    # On a busy machine, the first renewal for a blocked process can take several seconds.
    stage.start({"computation": {"lease": 12}, "report": {"lease": 12}})
    stage.worker()
    report, computation = stage.begin("report", "hold"), stage.begin("computation", f"{step}:15")

    def is_done():
        rival = stage.nodes[0].ask("GETJOB", "NOHANG", "FROM", "computation", "report")
        assert not rival, f"another worker would get {rival}"
        return stage.events("done", computation)

    wait_until(is_done, "the computation is done")
    stage.finish_once(computation, report)


@scenario()
def test_blocking_beside_short_limit(stage):
    """A computation blocks its process within its own limit, but beyond that of a mail. Both succeed."""
    block_beside_mail(stage, "block")


@scenario("gil")
def test_gil_beside_short_limit(stage):
    """The same with the GIL, where the step `block` holds only the event loop."""
    block_beside_mail(stage, "hold-gil")


@scenario()
def test_blocking_beyond_lease(stage):
    """A computation blocks its process for longer than a lease. No other worker gets it, or the job beside it."""
    block_beyond_lease(stage, "block")


@scenario("gil")
def test_gil_beyond_lease(stage):
    """The same with the GIL."""
    block_beyond_lease(stage, "hold-gil")


@scenario("aborts")
def test_blocking_beyond_own_limit(stage):
    """A task that blocks beyond its own limit fails. The job beside it does not use up its only attempt."""
    stage.start({"loop": {"time_limit": 1, "max_attempts": 1}, "report": {"time_limit": FOREVER, "max_attempts": 1}})
    stage.worker()
    report, loop = stage.begin("report", "hold"), stage.begin("loop", "spin")
    stage.check_end(loop, "failed")
    stage.release(report)
    stage.check_end(report, "succeeded")


def subprocesses(stage, job):
    return [pid for pid in (int(event.detail) for event in stage.events("spawned", job)) if is_running(pid)]


@scenario("supervisor")
def test_subprocess_at_time_limit(stage):
    """No attempt leaves its subprocess behind. That of a healthy job runs to its end."""
    stage.start({"video": {"time_limit": 1, "max_attempts": 3, "backoff": 0.1}, "report": {}})
    stage.worker()
    report, video = stage.begin("report", "spawn:4"), stage.begin("video", f"spawn:{FOREVER}")
    stage.check_end(video, "failed", starts=3)
    assert stage.events("spawned", video)
    wait_until(lambda: not subprocesses(stage, video), "no subprocess is left")
    stage.finish_once(report)


@scenario("supervisor", short=True)
def test_subprocess_at_shutdown(stage):
    """A subprocess ends with the worker. Its job returns to the queue, and another job finishes in the grace period."""
    stage.start({"video": {"max_attempts": 1}, "report": {}}, grace=2)
    worker = stage.worker()
    report, video = stage.begin("report", "hold"), stage.enqueue("video", f"spawn:{FOREVER}")
    stage.wait("spawned", video)
    worker.terminate()
    stage.finish_once(report)
    worker.wait(PATIENCE)
    wait_until(lambda: not subprocesses(stage, video), "no subprocess is left")
    wait_until(lambda: stage.nodes[0].ask("QLEN", "video"), "the job returns")


@scenario("supervisor")
def test_subprocess_at_crash(stage):
    """A subprocess ends when its worker process is killed. The job beside it finishes in another process."""
    stage.start({"video": {}, "report": {}})
    stage.worker()
    report, video = stage.begin("report", "hold"), stage.enqueue("video", f"spawn:{FOREVER}")
    spawned = stage.wait("spawned", video)
    os.kill(spawned.pid, signal.SIGKILL)
    wait_until(lambda: not is_running(int(spawned.detail)), "the subprocess ends")
    stage.release(report)
    stage.check_end(report, "succeeded")


@scenario("supervisor")
def test_supervisor_is_killed(stage):
    """A process whose supervisor has died finishes a job in its grace period, and takes its subprocesses with it."""
    stage.start({"video": {}, "report": {}}, grace=2)
    worker = stage.worker()
    report, video = stage.begin("report", "hold"), stage.enqueue("video", f"spawn:{FOREVER}")
    spawned = stage.wait("spawned", video)
    worker.kill()
    stage.finish_once(report)
    wait_until(lambda: not is_running(spawned.pid) and not subprocesses(stage, video), "no process is left")


def check_no_zombies(stage, leave_orphans):
    """Run the worker as process 1, where it must also still stop gracefully on SIGTERM."""
    stage.start({"script": {"time_limit": 1, "max_attempts": 2}, "shell": {}, "report": {}})
    wrapper = stage.worker(wrapper=as_process_one())
    [first] = children(wrapper.pid)
    leave_orphans()
    report = stage.begin("report", "hold")

    def has_leftovers():
        return any(name == "sleep" or state == "Z" for name, state in children(first).values())

    wait_until(lambda: not has_leftovers(), "no orphan or zombie is left")
    os.kill(first, signal.SIGTERM)
    stage.finish_once(report)
    stage.check_clean_exit(wrapper)


@scenario("supervisor")
def test_time_limit_as_process_one(stage):
    """The subprocesses that end at a time limit leave no zombies."""
    check_no_zombies(stage, lambda: stage.check_end(stage.enqueue("script", f"spawn:{FOREVER}"), "failed", starts=2))


@scenario("supervisor")
def test_orphans_as_process_one(stage):
    """The orphans that healthy tasks make leave no zombies."""
    check_no_zombies(stage, lambda: stage.finish_once(*[stage.enqueue("shell", "orphan") for _ in range(5)]))


@scenario("supervisor")
def test_ctrl_c(stage):
    """SIGINT to the terminal's process group stops the worker, but not a task's subprocess."""
    stage.start({"video": {"max_attempts": 1}, "report": {}})
    worker = stage.worker()
    report, video = stage.begin("report", "hold"), stage.enqueue("video", "spawn:2")
    stage.wait("spawned", video)
    os.killpg(worker.pid, signal.SIGINT)
    stage.finish_once(video, report)
    stage.check_clean_exit(worker)


@scenario("supervisor")
def test_hangup(stage):
    """SIGHUP stops the worker, which lets its running job finish."""
    stage.start({"report": {}})
    worker = stage.worker()
    report = stage.begin("report", "hold")
    worker.send_signal(signal.SIGHUP)
    stage.observe(1, lambda: check_undisturbed(stage, report))
    stage.finish_once(report)
    stage.check_clean_exit(worker)


@scenario("supervisor")
def test_grace_option(stage):
    """`--grace` wins over the application's grace period. A job that outlasts it returns without a failure."""
    stage.start({"report": {"max_attempts": 1}}, grace=FOREVER)
    worker = stage.worker("--grace", 1)
    report = stage.begin("report", "hold")
    worker.terminate()
    worker.wait(PATIENCE)
    stage.release(report)
    stage.worker()
    stage.check_end(report, "succeeded", starts=2)


@scenario("supervisor")
def test_crash_with_port(stage):
    """Only one process can have the application's port. After a crash, the innocent job and new jobs still run."""
    stage.start({"crasher": {"max_attempts": 2, "backoff": 0.1}, "report": {"max_attempts": 1}})
    stage.worker(on_start=f"listen:{free_port()}")
    report, crasher = stage.begin("report", "hold"), stage.begin("crasher", "crash")
    stage.release(report)
    stage.check_end(report, "succeeded")
    stage.check_end(crasher, "failed")
    stage.probe()


@scenario("supervisor")
def test_hang_with_port(stage):
    """A process with a hung task and the application's port is replaced in place, after its healthy job."""
    stage.start({"webhook": {"time_limit": 0.5, "max_attempts": 1}, "report": {}}, grace=1)
    worker = stage.worker(on_start=f"listen:{free_port()}")
    report, webhook = stage.begin("report", "hold"), stage.begin("webhook", "hang")
    wait_until(lambda: "replaced in place" in worker.log.read_text(), "the log says that it replaces in place")
    stage.observe(2, lambda: check_undisturbed(stage, report))
    stage.finish_once(report)
    stage.check_end(webhook, "failed", starts=1)
    wait_for_another_process(stage, webhook)


@scenario("supervisor")
def test_hanging_start_hook(stage):
    """SIGTERM ends a worker whose start hook hangs. Another worker runs the jobs meanwhile."""
    stage.start({}, grace=1)
    stuck = stage.worker(on_start="hang", waits=False)
    pid = stage.wait("starting", "worker").pid
    stage.worker()
    assert stage.probe() != pid
    stuck.terminate()
    stuck.wait(PATIENCE)
    wait_until(lambda: not is_running(pid), "its process ends")


@scenario("supervisor")
def test_failing_start_hook(stage):
    """A start hook that fails is logged with its stack trace, and takes no job from the next worker."""
    stage.start({"mail": {"max_attempts": 1}})
    mail = stage.enqueue("mail")
    broken = stage.worker(on_start="reject", waits=False)
    wait_until(lambda: re.search(r"steps\.(py|mjs)\b.*\d", broken.log.read_text()), "the log has the stack trace")
    stage.worker()
    stage.finish_once(mail)


def get(port, path):
    """Return the status and the body, or nothing if the port is closed."""
    with contextlib.suppress(OSError), contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, 10)) as client:
        client.request("GET", path)
        response = client.getresponse()
        return response.status, response.read().decode()
    return None, ""


@scenario("supervisor")
def test_health(stage):
    """The worker stays live through a crash and a blocked process, and is not ready while it shuts down."""
    stage.start({"crasher": {"max_attempts": 1}, "report": {}})
    port = free_port()
    worker = stage.worker("--health-port", port)

    def check_live():
        assert get(port, "/health/live")[0] == 200, "the worker is not live"

    wait_until(lambda: get(port, "/health/ready")[0] == 200, "the worker is ready")
    crasher, blocker = stage.begin("crasher", "crash"), stage.enqueue("report", "block:2")
    wait_until(lambda: check_live() or stage.events("done", blocker), "the blocking job is done")
    stage.check_end(crasher, "failed")
    wait_until(lambda: get(port, "/health/ready")[0] == 200, "the worker is ready again")
    status, metrics = get(port, "/metrics")
    assert status == 200 and re.search(r"^disque_worker_\w+(\{.*\})? \d", metrics, re.M), metrics
    report = stage.begin("report", "hold")
    worker.terminate()
    wait_until(lambda: get(port, "/health/ready")[0] == 503, "the worker is not ready")
    check_live()
    stage.finish_once(report)
    stage.check_clean_exit(worker)


@scenario("supervisor")
def test_error_hook(stage):
    """The hook for errors sees an exception, a time limit and a crash, and nothing of a job that succeeds."""
    once = {"max_attempts": 1}
    stage.start({"mail": once, "webhook": {**once, "time_limit": 0.5}, "crasher": once})
    stage.worker()
    for task, step in [("mail", "fail"), ("webhook", "hang"), ("crasher", "crash")]:
        job = stage.enqueue(task, step)
        stage.check_end(job, "failed")
        stage.wait("error", job.id)
    healthy = stage.enqueue("mail")
    stage.finish_once(healthy)
    assert not stage.events("error", healthy.id)


@scenario()
def test_dead_letter_is_logged(stage):
    """The log says that a job was dead-lettered, once, and not of a job that succeeds."""
    stage.start({"mail": {"max_attempts": 2, "backoff": 0.1}})
    worker = stage.worker()
    failing, healthy = stage.enqueue("mail", "fail"), stage.enqueue("mail")
    stage.check_end(failing, "failed", starts=2)
    stage.finish_once(healthy)
    stage.stop(worker)
    lines = [line for line in worker.log.read_text().splitlines() if "dead-letter" in line]
    assert [failing.id in line for line in lines] == [True], f"the lines about dead letters are {lines}"


@scenario()
def test_unique_names(stage):
    """Workers with the same host name and process IDs have different names, as in containers."""
    stage.start({"report": {}}, slots=1)
    reports, names = [], set()
    for _ in range(2):
        stage.worker(wrapper=as_process_one())
        reports.append(stage.begin("report", "hold"))
        names.add(fields(stage.nodes[0].ask("SHOW", reports[-1].id, "WORKER"))["worker-name"])
    assert len(names) == 2, f"both workers are named {names}"
    stage.finish_once(*reports)
