"""The Celery application. As a program, it adds jobs."""

import os

from celery import Celery

from turns import jobs

app = Celery("app", broker=os.environ["DISQUE_URL"])
# A prefetched job would come before an urgent one.
app.conf.update(task_acks_late=True, worker_prefetch_multiplier=1)
app.conf.broker_transport_options = {"queue_order_strategy": "priority"}
run = app.task(name="run")(jobs.run)

if __name__ == "__main__":
    jobs.produce(lambda queue, added, seconds: run.apply_async((queue, added, seconds), queue=queue))
