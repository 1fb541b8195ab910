"""The worker program `celery`: the prefork pool, with disque as broker and result backend."""

import actions
from celery import Celery

TLS = dict(zip(("ssl_ca_certs", "ssl_certfile", "ssl_keyfile"), actions.TLS_FILES, strict=False))

app = Celery("faults", broker=actions.URL, backend=actions.URL)
app.conf.update(
    broker_transport_options={"retry": actions.RETRY},
    broker_connection_retry_on_startup=True,
    broker_use_ssl=TLS,
    redis_backend_use_ssl=TLS,
    task_acks_late=True,
)


def add(queue, body):
    (handle_slow if body.endswith("sleep") else handle).apply_async([body], queue=queue)


@app.task(name="handle")
def handle(body):
    return actions.handle(body, add)


@app.task(name="handle_slow", reject_on_worker_lost=True)
def handle_slow(body):
    return actions.handle(body, add)


if actions.IS_PRODUCER:
    actions.produce(add)
else:
    app.worker_main(["worker", "--concurrency", "2", "--queues", "first,second", "--loglevel", "warning"])
