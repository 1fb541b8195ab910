# mypy: allow-untyped-decorators
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from uuid import UUID

import disque
from disque.django import current_batch, options, schedule
from django.tasks import TaskResultStatus, task
from django.utils import timezone

from .models import Invoice


@dataclass
class Order:
    id: UUID
    customer: str
    prices: list[Decimal]


@task
@options(attempts=3, backoff=(1, 60), time_limit=30)
def write_invoice(order: Order, due: date) -> Decimal:
    if not order.prices:
        raise disque.GiveUp(f"order {order.id} is empty")  # Another attempt would not help.
    total = Decimal(0)
    for number, price in enumerate(order.prices, 1):
        disque.current_job().progress(f"item {number} of {len(order.prices)}")
        total += price
    # A task can run twice, so the invoice takes the order's ID.
    Invoice.objects.bulk_create(
        [Invoice(id=order.id, customer=order.customer, total=total, due=due)], ignore_conflicts=True
    )
    return total


@task
def summarize() -> dict[str, Decimal | int]:
    """The callback of a billing run."""
    batch = current_batch()
    totals = [result.return_value for result in batch if result.status == TaskResultStatus.SUCCESSFUL]
    return {"total": sum(totals, Decimal(0)), "failed": len(batch) - len(totals)}


@task
def mark_overdue() -> int:
    return int(Invoice.objects.filter(due__lt=timezone.localdate(), is_overdue=False).update(is_overdue=True))


schedule(mark_overdue, cron="0 6 * * *")
