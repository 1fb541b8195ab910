"""Workers with today's packages and with those of the last release serve the same queues, as during a deployment."""

import json
import subprocess
from datetime import datetime

import pytest
from disque import Disque
from installations import ENVIRONMENT, LAST_RELEASE, PYTHON
from processes import PATIENCE, start_cluster, wait_until
from programs import DJANGO_TASKS, INTEROPERATION, start

RELEASED = {
    "PYTHONPATH": str(LAST_RELEASE / "clients/python/src"),
    "DISQUE_NODE_PACKAGE": str(LAST_RELEASE / "clients/node"),
}
EXPECTED = {
    "result": 0.1,
    "attempts": 2,
    "callback": ["größe ✓", "succeeded", "failed", "0.1"],
    "after a success": ["all", "succeeded", "0.1"],
    "without arguments": "pong",
    "without result": None,
}

# Each prints the name and the time of every tick that it runs. The second argument names its schedule.
PYTHON_TICKS = """
import sys, disque
worker = disque.Worker(sys.argv[1])
@worker.task
def tick() -> None:
    attributes = disque.current_job().attributes
    sys.stdout.write(f"{attributes['schedule']} {attributes['due']}\\n")
    sys.stdout.flush()
worker.schedule(tick, name="kept", every=1, overlap=True)
worker.schedule(tick, name=sys.argv[2], every=3600)
worker.run()
"""
NODE_TICKS = """
const { Worker } = await import(`${process.env.DISQUE_NODE_PACKAGE}/src/index.mjs`);
const worker = new Worker(process.argv[1]);
const tick = worker.task('tick', (_, { attributes }) => console.log(`${attributes.schedule} ${attributes.due}`));
worker.schedule(tick, { name: 'kept', every: 1000, overlap: true, data: {} });
worker.schedule(tick, { name: process.argv[2], every: 3_600_000, data: {} });
await worker.run();
"""
TICKS = {"python": [PYTHON, "-c", PYTHON_TICKS], "node": ["node", "--input-type=module", "--eval", NODE_TICKS]}


def output_of(package, *command):
    return json.loads(subprocess.check_output(command, env=ENVIRONMENT | package, timeout=PATIENCE))


@pytest.mark.parametrize("language", ["python", "node"])
def test_workers_of_both_versions_share_the_jobs_of_both(language, cleanup):
    [node], program = start_cluster(cleanup, 1), INTEROPERATION[language]
    client = cleanup.enter_context(Disque(node.address))

    def check_producers():
        for package in RELEASED, {}:
            seen = output_of(package, *program, "produce", node.url)
            assert {name: seen[name] for name in EXPECTED} == EXPECTED
            assert "the divisor is zero" in seen["error"] and "has not succeeded" in seen["after a failure"]

    def ran_a_job(worker):
        [end] = client.wait(client.add("process_id", "{}", keep=PATIENCE), timeout=PATIENCE)
        return int(end.result) == worker.pid

    old = start(cleanup, *program, "work", node.url, **RELEASED)
    check_producers()
    new = start(cleanup, *program, "work", node.url)
    for worker in new, old:
        wait_until(lambda worker=worker: ran_a_job(worker), "each worker has run a job")
    check_producers()
    old.terminate()
    assert old.wait(PATIENCE) == 0
    check_producers()


@pytest.mark.parametrize(("producer", "worker"), [(RELEASED, {}), ({}, RELEASED)], ids=["old-to-new", "new-to-old"])
def test_django_runs_the_callbacks_of_the_other_version(producer, worker, cleanup):
    [node] = start_cluster(cleanup, 1)
    start(cleanup, *DJANGO_TASKS, node.url, "work", "default", **worker)
    id = output_of(producer, *DJANGO_TASKS, node.url, "produce", "after a success")
    [(status, *_, value)] = output_of(producer, *DJANGO_TASKS, node.url, "read", id)
    assert (status, value) == ("SUCCESSFUL", ["größe ✓", 0.1])


@pytest.mark.parametrize("language", ["python", "node"])
def test_a_deploy_and_its_rollback_lose_and_double_no_tick(language, cleanup):
    [node] = start_cluster(cleanup, 1)
    client = cleanup.enter_context(Disque(node.address))

    def names():
        return sorted(schedule.name.removeprefix("disque-task:tick:") for schedule in client.schedules())

    def next_tick():
        return next(schedule.next_run for schedule in client.schedules() if schedule.name.endswith(":kept"))

    def stays_for_two_rounds(name):
        for _ in range(12):
            last = next_tick()
            wait_until(lambda last=last: next_tick() != last, "the next tick")
            assert names() == ["kept", name]

    def stop(worker):
        worker.terminate()
        lines = worker.communicate(timeout=PATIENCE)[0].decode().splitlines()
        return [datetime.fromisoformat(line.split()[1]).timestamp() for line in lines if ":kept " in line]

    old = start(cleanup, *TICKS[language], node.url, "old", **RELEASED)
    wait_until(lambda: names() == ["kept", "old"], "the old worker has set its schedules")
    new = start(cleanup, *TICKS[language], node.url, "new")
    wait_until(lambda: names() == ["kept", "new"], "the new worker has set its schedules")
    stays_for_two_rounds("new")
    restarted = start(cleanup, *TICKS[language], node.url, "old", **RELEASED)
    stays_for_two_rounds("new")
    ticks = stop(new)
    wait_until(lambda: names() == ["kept", "old"], "the old workers have taken over")
    ticks = sorted(ticks + stop(old) + stop(restarted))
    assert len(ticks) > 24 and ticks == [ticks[0] + second for second in range(len(ticks))]
