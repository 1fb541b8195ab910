"""What a chord leaves in the servers. They evict none of it, because a running chord has the same keys."""

import celery
import celery.signals
from celery.app.task import Context
from disque._connection._protocol import to_fields
from support import ServerTest

HOUR = 3600


class Leftovers(ServerTest):
    def setUp(self):
        node = self.server()
        url, self.disque = f"disque://{node.address}", self.client(node)
        self.app = self.enter(celery.Celery(broker=url, backend=url, set_as_current=False))
        self.app.backend.set_chord_size("g", 2)

    def finish(self, *indexes):
        for index in indexes:
            request = Context(id=f"t{index}", group="g", group_index=index, chord=self.app.signature("callback"))
            self.app.backend.on_chord_part_return(request, "SUCCESS", index)

    def lasting(self):
        """The endings of the keys that stay for more than an hour."""
        _, rows = self.disque.command("JSCAN", "BUSYLOOP", "QUEUE", "celery.results", "STATE", "queued", "REPLY", "all")
        return sorted(job["key"].rpartition(b".")[2] for job in map(to_fields, rows) if job["ttl"] > HOUR)

    def test_nothing_of_a_finished_chord_lasts(self):
        self.finish(0)
        self.assertEqual(self.lasting(), [b"0", b"size"])
        self.finish(1)
        self.assertEqual((self.disque.length("celery"), self.lasting()), (1, []))

    def test_a_task_that_is_repeated_much_later_runs_no_second_callback(self):
        self.finish(0, 1)
        self.app.backend.delete(self.app.backend.get_key_for_chord("g", ".done"))
        self.finish(0, 1)
        self.assertEqual(self.disque.length("celery"), 1)

    def test_a_second_run_keeps_its_state_although_it_begins_before_the_first_has_cleaned_up(self):
        def run_again(**_):
            celery.signals.after_task_publish.disconnect(run_again)
            self.app.backend.set_chord_size("g", 2)

        celery.signals.after_task_publish.connect(run_again)
        self.finish(0, 1, 0)
        self.assertEqual(self.lasting(), [b"2", b"done", b"size"])
        self.finish(1)
        self.assertEqual((self.disque.length("celery"), self.lasting()), (2, []))
