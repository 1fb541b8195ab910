"""Go programs with today's package and with that of the last release share queues, through a deploy and its rollback.

../go/deploy/main.go is the program of both versions.
"""

import shutil
import subprocess
from datetime import datetime

import pytest
from disque import Disque
from installations import GO_PROGRAMS, LAST_RELEASE, ROOT
from processes import PATIENCE, start_cluster, wait_until
from programs import start


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    folder, source = tmp_path_factory.mktemp("deploy"), ROOT / "tests/clients/go"
    for name in "deploy/main.go", "go.sum":
        shutil.copy(source / name, folder)
    (folder / "go.mod").write_text((source / "go.mod").read_text().replace("../../..", str(LAST_RELEASE)))
    subprocess.run([ROOT / "utils/with-go", "go", "build", "-mod=mod", "-o", "old"], cwd=folder, check=True)
    return {"old": folder / "old", "new": GO_PROGRAMS / "deploy"}


class Application:
    def __init__(self, programs, cleanup):
        self.programs, self.cleanup = programs, cleanup
        [self.node] = start_cluster(cleanup, 1)
        self.client = cleanup.enter_context(Disque(self.node.address))
        self.produced, self.runs = [], []

    def call(self, role, version, name):
        command = [self.programs[version], role, version, self.node.url, name]
        return subprocess.check_output(command, text=True, timeout=PATIENCE).split()

    def produce(self):
        """Both versions add jobs, and check their results."""
        for version in self.programs:
            self.produced += self.call("produce", version, f"{len(self.produced)}-")

    def start_worker(self, version):
        return start(self.cleanup, self.programs[version], "work", version, self.node.url)

    def stop(self, worker):
        worker.terminate()
        self.runs += [line.split() for line in worker.communicate(timeout=PATIENCE)[0].decode().splitlines()]
        assert worker.returncode == 0

    def ran(self, kind):
        return sorted(detail for word, detail in self.runs if word == kind)

    def schedules(self):
        return {each.name.removeprefix("disque-task:tick:"): each.next_run for each in self.client.schedules()}

    def await_schedules(self, version):
        wait_until(lambda: set(self.schedules()) == {"kept", version}, f"the {version} schedules are in force")

    def keeps_schedules(self, version):
        """Wait for longer than the five seconds after which each worker repeats its schedules."""
        for _ in range(7):
            last = self.schedules()["kept"]
            wait_until(lambda last=last: self.schedules()["kept"] != last, "the next tick")
            assert set(self.schedules()) == {"kept", version}

    def assert_everything_ran_once(self):
        assert self.ran("job") == sorted(self.produced)
        ticks = [datetime.fromisoformat(due).timestamp() for due in self.ran("tick")]
        assert len(ticks) > 5 and ticks == [ticks[0] + second for second in range(len(ticks))]


@pytest.fixture
def application(programs, cleanup):
    return Application(programs, cleanup)


def test_a_deploy_and_its_rollback_lose_and_double_nothing(application):
    old = application.start_worker("old")
    application.await_schedules("old")
    application.produce()
    new = application.start_worker("new")
    application.await_schedules("new")
    application.produce()
    application.stop(old)
    application.produce()
    restarted = application.start_worker("old")
    application.keeps_schedules("new")
    application.produce()
    application.stop(new)
    application.produce()
    application.await_schedules("old")
    application.stop(restarted)
    application.assert_everything_ran_once()


def test_an_old_worker_that_joins_new_ones_loses_and_doubles_nothing(application):
    new = application.start_worker("new")
    application.await_schedules("new")
    old = application.start_worker("old")
    application.keeps_schedules("new")
    application.produce()
    for worker in old, new:
        application.stop(worker)
    application.assert_everything_ran_once()


def test_an_old_worker_leaves_a_job_with_a_new_field_and_its_own_key(application):
    old = application.start_worker("old")
    [id] = application.call("add", "new", "order-7")

    def shown(name):
        reply = application.node.ask("SHOW", id)
        return dict(zip(reply[::2], reply[1::2], strict=True)).get(name)

    wait_until(lambda: shown(b"last-error") or shown(b"ended"), "the old worker has seen the job")
    assert shown(b"ended") is None and shown(b"last-error").startswith(b"NeedsNewerWorker")
    new = application.start_worker("new")
    [end] = application.client.wait(id, timeout=PATIENCE)
    for worker in old, new:
        application.stop(worker)
    assert (end.result, application.ran("job")) == (b'"order-7+"', ["order-7+"])
