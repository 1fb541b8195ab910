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
        if action == "hold":
            await asyncio.to_thread(actions.hold, name)
        if action == "fork":
            await client.length("first")  # The child inherits an open connection.
            await asyncio.to_thread(actions.add_in_child, add, name)
        return actions.finish(name, action)

    return worker, add


async def web_application(scope, receive, send):
    """Only the lifespan of an ASGI application."""
    await receive()
    running = asyncio.create_task(worker.run() if sys.argv[1] == "asyncio" else asyncio.to_thread(worker.run))
    await send({"type": "lifespan.startup.complete"})
    await receive()
    worker.stop()
    await running
    await send({"type": "lifespan.shutdown.complete"})


worker, add = {"threads": with_threads, "asyncio": with_asyncio}[sys.argv[1]]()
if actions.IS_PRODUCER:
    actions.produce(add)
elif actions.IS_EMBEDDED:
    import uvicorn

    uvicorn.run(web_application, host="127.0.0.1", port=0, lifespan="on")
else:
    sys.exit(disque.cli.main(["__main__:worker", "--processes", "2"]))
