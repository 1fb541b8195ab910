"""The worker programs `threads` and `asyncio`: two processes each, started by `disque-worker`."""

import asyncio
import sys

import actions
import disque
import disque.asyncio
import disque.cli

OPTIONS = {"tls": disque.Tls(*actions.TLS_FILES)} if actions.TLS_FILES else {}


def with_threads():
    client = disque.Disque(actions.URL, **OPTIONS)
    worker = disque.Worker(actions.URL, threads=2, **OPTIONS)

    def add(queue, body):
        client.add(queue, body, retry=actions.RETRY)

    worker.on("first", "second")(lambda job: actions.handle(job.text, add))
    return worker, add


def with_asyncio():
    client = disque.asyncio.Disque(actions.URL, **OPTIONS)
    worker = disque.asyncio.Worker(actions.URL, tasks=2, **OPTIONS)
    loop = asyncio.new_event_loop() if actions.IS_PRODUCER else None

    def add(queue, body):
        (loop.run_until_complete if loop else asyncio.run)(client.add(queue, body, retry=actions.RETRY))

    @worker.on("first", "second")
    async def handle(job):
        name, action = actions.begin(job.text)
        if action == "sleep":
            await asyncio.sleep(2)
        if action == "fork":
            await client.length("first")  # The child inherits an open connection.
            await asyncio.to_thread(actions.add_in_child, add, name)
        return actions.finish(name, action)

    return worker, add


worker, add = {"threads": with_threads, "asyncio": with_asyncio}[sys.argv[1]]()
if actions.IS_PRODUCER:
    actions.produce(add)
else:
    sys.exit(disque.cli.main(["__main__:worker", "--processes", "2"]))
