from django.db import migrations, models


class Migration(migrations.Migration):  # type: ignore[misc]
    initial = True
    operations = [
        migrations.CreateModel(
            name="Invoice",
            fields=[
                ("id", models.UUIDField(primary_key=True, serialize=False)),
                ("customer", models.TextField()),
                ("total", models.DecimalField(decimal_places=2, max_digits=12)),
                ("due", models.DateField()),
                ("is_overdue", models.BooleanField(default=False)),
            ],
        )
    ]
