"""The format of a task's job, which all packages share. docs/reference/task-format.md specifies it."""

import json
import pathlib

import disque
import pydantic
from relay import Relay
from servers import PATIENCE, eventually
from workers import WorkerTest

VECTORS = json.loads((pathlib.Path(__file__).resolve().parents[3] / "tests/clients/task-format.json").read_text())


class Recipient(pydantic.BaseModel):
    to: str


class Message(Recipient):
    n: int = 1


class StrictMessage(Message, extra="forbid"):
    pass


class Reading(WorkerTest):
    def outcomes(self, model):
        """Run each vector as the item of a chunk. Return its data and its unset fields, or `None` if it waits."""

        @self.worker.task(queue="q", chunk=1)
        def read(items: list[model]):
            return [[each.model_dump(), sorted(model.model_fields.keys() - each.model_fields_set)] for each in items]

        def outcome(vector):
            options = ["TASKFORMAT", vector["task_format"]] if vector["task_format"] else []
            options += ["DEDUP", vector["key"]] if "key" in vector else []
            handle = read.handle(self.disque.command("ADDJOB", "q", vector["body"], 0, "KEEP", 60, *options).decode())
            eventually(lambda: (status := handle.status()).is_finished or status.error, "it has been delivered")
            if not (error := handle.status().error):
                return handle.result(PATIENCE)
            self.assertRegex(error, "^NeedsNewerWorker")
            handle.cancel()
            return None

        self.start()
        return {vector["about"]: outcome(vector) for vector in VECTORS}

    def test_each_vector_has_its_data(self):
        expected = {
            each["about"]: None if each.get("needs_newer_worker") else [each["data"], each.get("unset", [])]
            for each in VECTORS
        }
        self.assertEqual(self.outcomes(StrictMessage), expected)

    def test_only_the_job_of_a_task_waits_for_a_field_that_the_worker_lacks(self):
        # A field that its sender has never set is no loss.
        expected = {each["about"]: each["is_task"] and "unset" not in each for each in VECTORS}
        self.assertEqual({about: not outcome for about, outcome in self.outcomes(Recipient).items()}, expected)


class Writing(WorkerTest):
    def test_every_job_of_a_task_has_the_marker_and_plain_json(self):
        @self.worker.task(queue="q")
        def send(message: StrictMessage):
            pass

        message = StrictMessage(to="a")
        handles = [task.enqueue(message) for task in (send, send.using(key="k"), send.using(prepared=600))]
        handles += [send.using(key="again", rerun=True).enqueue(message), *send.enqueue_many([(message,)])]
        ids = [
            *(each.id for each in handles),
            self.disque.chain(self.disque.add("first", "x"), send.successor(message)),
        ]
        jobs = [(shown["task-format"], shown["body"]) for shown in map(self.disque.show, ids)]
        self.assertEqual(jobs, [(1, '{"message":{"to":"a","n":1,"$disque.unset":["n"]}}')] * 6)

    def test_a_result_names_no_unset_fields(self):
        @self.worker.task
        def reply() -> Message:
            return Message(to="a")

        self.start()
        self.assertEqual(self.disque.wait(reply.enqueue().id, timeout=PATIENCE)[0].result, b'{"to":"a","n":1}')

    def test_the_defaults_are_not_sent(self):
        relay = self.enter(Relay(self.node.port))
        relay.replacements = {b"DEFAULT": b"UNKNOWN", b"ATTR": b"WHAT"}
        task = disque.Worker(relay.address).task(queue="q")(lambda: None)
        shown = self.disque.show(task.enqueue().id)
        names = "delivery-limit", "default-backoff", "retry", "keep"
        self.assertEqual([shown[name] for name in names], [14, "1s..1h", 60, 3600])
        self.assertEqual(self.disque.show(task.using(max_attempts=5, lease=300).enqueue().id)["delivery-limit"], 5)

    def test_none_asks_for_the_defaults_of_a_plain_job(self):
        task = self.worker.task(queue="q", max_attempts=None, backoff=None, lease=None, keep=None)(lambda: None)
        shown = self.disque.show(task.enqueue().id)
        names = "delivery-limit", "default-backoff", "retry"
        self.assertEqual(([shown[name] for name in names], shown.get("keep", 0)), ([0, "default", 300], 0))
        self.disque.set_policy("q", max_deliveries=3, retry=7, keep=9)
        shown = self.disque.show(task.enqueue().id)
        self.assertEqual([shown[name] for name in ("delivery-limit", "retry", "keep")], [3, 7, 9])
