from django.db import models


class Invoice(models.Model):  # type: ignore[misc]
    id = models.UUIDField(primary_key=True)
    customer = models.TextField()
    total = models.DecimalField(max_digits=12, decimal_places=2)
    due = models.DateField()
    is_overdue = models.BooleanField(default=False)
