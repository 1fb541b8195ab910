"""These tests need no disque server."""

from datetime import date
from decimal import Decimal
from uuid import UUID

from disque import GiveUp
from disque.testing import capture
from django.test import TestCase

from billing.models import Invoice
from billing.tasks import Order, mark_overdue, write_invoice

ORDER = Order(UUID(int=1), "alice", [Decimal("9.90"), Decimal("0.20")])
DUE = date(2020, 1, 31)


class Billing(TestCase):
    def test_a_run_writes_invoices_and_then_a_summary(self):
        with capture() as tasks:
            run = {"due": DUE, "orders": [vars(ORDER)]}
            urls = self.client.post("/runs", run, content_type="application/json").json()
            self.assertEqual(tasks.calls(write_invoice), [{"order": ORDER, "due": DUE}])
            self.assertEqual(self.client.get(urls["summary"]).json()["status"], "READY")
            tasks.run()
            self.assertEqual(self.client.get(urls["summary"]).json()["result"], {"total": "10.10", "failed": 0})
        self.assertEqual(Invoice.objects.get().total, Decimal("10.10"))

    def test_an_empty_order_is_given_up(self):
        with capture(eager=True), self.assertRaises(GiveUp):
            write_invoice.enqueue(Order(UUID(int=2), "bob", []), DUE)

    def test_old_invoices_become_overdue(self):
        with capture(eager=True):
            write_invoice.enqueue(ORDER, DUE)
            self.assertEqual(mark_overdue.enqueue().return_value, 1)
