"""Workers of the last release get the jobs of today's producers. They know neither the marker nor IFSUCCEEDED."""

import json
from dataclasses import dataclass

import pytest
from disque import Disque, JobFailed, RemoteTask, Worker
from installations import PYTHON
from processes import PATIENCE, start_cluster, wait_until
from programs import start
from test_last_release import RELEASED

# `send` takes a recipient with only the field `to`, and `report` returns the results of its batch.
PYTHON_WORKER = """
import dataclasses, sys, disque
worker = disque.Worker(sys.argv[1])
@dataclasses.dataclass
class Recipient:
    to: str
@worker.task
def send(recipient: Recipient) -> str:
    return recipient.to
@worker.task
def report(recipient: Recipient) -> list[str]:
    return [recipient.to, *(each.result() for each in disque.current_batch())]
worker.run()
"""
NODE_WORKER = """
const require = (await import('node:module')).createRequire(`${process.env.DISQUE_NODE_PACKAGE}/`);
const [{ Worker }, { z }] = [require('disque-client'), require('zod')];
const worker = new Worker(process.argv[1]);
const schema = z.object({ recipient: z.object({ to: z.string() }) });
worker.task('send', ({ recipient }) => recipient.to, { schema });
const results = (batch) => Promise.all(batch.map((each) => each.result()));
worker.task('report', async ({ recipient }, { batch }) => [recipient.to, ...(await results(batch))], { schema });
await worker.run();
"""
WORKERS = {
    "python": [PYTHON, "-c", PYTHON_WORKER],
    "node": ["node", "--input-type=module", "--eval", NODE_WORKER],
}
OLD, NEW = {"to": "alice"}, {"to": "alice", "language": "de"}


@dataclass
class Deployment:
    client: Disque
    send: RemoteTask
    report: RemoteTask


@pytest.fixture(params=WORKERS)
def deployment(request, cleanup):
    [node] = start_cluster(cleanup, 1)
    client = cleanup.enter_context(Disque(node.address))
    start(cleanup, *WORKERS[request.param], node.url, **RELEASED)
    return Deployment(client, RemoteTask(client, "send"), RemoteTask(client, "report"))


def tick_of(client, recipient):
    """Declare a schedule as today's worker does, and return the ID of one of its jobs."""
    worker = Worker("unused.invalid")
    worker.schedule(worker.task(queue="send")(lambda recipient: None), kwargs={"recipient": recipient}, every=3600)
    [schedule] = worker._schedules.values()
    client.command("CRON", "DECLARE", "send", *schedule.words())
    return client.run_schedule(schedule.full_name)


def test_a_job_with_an_unknown_field_is_left_for_a_newer_worker(deployment):
    client, send = deployment.client, deployment.send

    def enqueue_in_each_way(recipient):
        return {
            "plain": send.enqueue(recipient=recipient),
            "key": send.using(key="k").enqueue(recipient=recipient),
            "many": send.enqueue_many([{"recipient": recipient}])[0],
            "successor": send.handle(client.chain(client.add("first", "x"), send.successor(recipient=recipient))),
            "schedule": send.handle(tick_of(client, recipient)),
            "callback": deployment.report.after([send.enqueue(recipient=OLD)]).enqueue(recipient=recipient),
        }

    results = {way: handle.result(PATIENCE) for way, handle in enqueue_in_each_way(OLD).items()}
    assert results == dict.fromkeys(results, "alice") | {"callback": ["alice", "alice"]}
    for way, handle in enqueue_in_each_way(NEW).items():
        wait_until(lambda handle=handle: (status := handle.status()).is_finished or status.error, "it is delivered")
        status = handle.status()
        assert (way, status.is_finished, (status.error or "").partition(":")[0]) == (way, False, "NeedsNewerWorker")


@pytest.mark.parametrize("options", [{}, {"group": "g"}], ids=["alone", "grouped"])
def test_a_callback_runs_after_its_members(deployment, options):
    members = [deployment.send.using(delay=delay).enqueue(recipient={"to": str(delay)}) for delay in (0, 600)]
    callback = deployment.report.using(**options).after(members).enqueue(recipient=OLD)
    members[0].result(PATIENCE)
    assert callback.status().state == "delayed"
    deployment.client.enqueue(members[1].id)
    assert callback.result(PATIENCE) == ["alice", "0", "600"]


def test_an_earlier_row_of_the_outbox_runs_although_its_sender_has_marked_it(deployment):
    member = deployment.send.enqueue(recipient=OLD)
    body = json.dumps({"$after": [["send", member.id]], "$body": {"recipient": OLD}}, separators=(",", ":"))
    words = ["ADDJOB", "report", f"{body} only-if-succeeded", 0, "TASKFORMAT", 1, "AFTER", 1, member.id]
    callback = deployment.report.handle(deployment.client.command(*words).decode())
    assert callback.result(PATIENCE) == ["alice", "alice"]


def test_a_callback_whose_batch_has_failed_does_not_run_under_a_failure_hook(deployment):
    deployment.client.command("DECLARE", "report", "FAILUREHOOK")
    member = deployment.send.using(delay=600).enqueue(recipient=OLD)
    callback = deployment.report.after([member]).enqueue(recipient=OLD)
    member.cancel()
    with pytest.raises(JobFailed) as failure:
        callback.result(PATIENCE)
    # Only a worker gives this advice. Had the task run, it would have failed on the result of its member.
    assert "has not succeeded: cancelled. A callback that must run anyway" in failure.value.error
