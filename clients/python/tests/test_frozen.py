"""When the supervisor kills a frozen process, on a clock that the test controls."""

import math
import os
import unittest

from disque._supervision._frozen import Freeze
from disque._supervision._supervised import Child, Role
from disque._worker._job_table import JobTable, Record


class Verdicts(unittest.TestCase):
    def setUp(self):
        """A computation with a long time limit blocks the event loop, beside a mail whose limit has passed."""
        self.table = table = JobTable()
        self.addCleanup(os.close, table.descriptor)
        self.computation, self.mail = table.allocate(), table.allocate()
        for cell, name, deadline in [(self.computation, "computation", 120), (self.mail, "mail", 2)]:
            table.write(cell, Record(name, name, 1, 0, 0, 0, 0, deadline, 0, False))
        table.set_on_loop(self.computation)
        self.freeze = Freeze(Child(os.getpid(), None, table, Role.REGULAR, grace=math.inf), 0)

    def killed_for(self, *times):
        kills = [self.freeze.judge(now) for now in times]
        return [[record.id for record in kill.blockers] for kill in kills if kill]

    def test_only_the_limit_of_the_job_that_blocks_counts(self):
        self.assertEqual(self.killed_for(*range(126)), [])
        self.assertEqual(self.killed_for(126), [["computation"]])

    def test_the_end_of_that_job_does_not_condemn_the_others(self):
        self.assertEqual(self.killed_for(10, 11), [])
        self.table.free(self.computation)
        self.table.set_on_loop(0)
        self.assertEqual(self.killed_for(12, 13, 14), [])

    def test_nor_does_their_turn_on_the_loop_before_the_next_heartbeat(self):
        self.assertEqual(self.killed_for(10, 11), [])
        self.table.set_on_loop(self.mail)
        self.assertEqual(self.killed_for(12, 12.5), [])
