"""The application of the kinds `threads` and `asyncio`. As a program, it is their producer."""

import asyncio
import contextlib
import os
import time

import disque
import disque.asyncio
import steps
from steps import APP

IS_ASYNC = os.environ["SCENARIO_WORKER"] == "asyncio"
settings = steps.given("grace", "queue_prefix")
if IS_ASYNC:
    worker = disque.asyncio.Worker(APP["url"], tasks=APP["slots"], **settings)
else:
    worker = disque.Worker(APP["url"], threads=APP["slots"], **settings)

function = steps.run_async if IS_ASYNC else steps.run
common = steps.given("enqueue_timeout")
if APP.get("has_final_hook"):
    common["on_final_failure"] = lambda arguments, _: steps.report("final", arguments["order"].name)
tasks = {
    name: worker.task(queue=name, **steps.task_options(own), **common)(function) for name, own in APP["tasks"].items()
}
for each in APP.get("schedules", []):
    order = steps.order(each["name"], each["steps"])
    worker.schedule(tasks[each["task"]], name=each["name"], every=each["every"], args=[order])
worker.on_start(steps.on_start)


@worker.around
@contextlib.contextmanager
def report_errors(job):
    try:
        yield
    except Exception as error:
        steps.report("error", job.id, type(error).__name__)
        raise


def produce():
    loop = asyncio.new_event_loop()

    def call(owner, method, *arguments, **options):
        if IS_ASYNC:
            return loop.run_until_complete(getattr(owner, f"a{method}")(*arguments, **options))
        return getattr(owner, method)(*arguments, **options)

    async def gather(count, task, order):
        return await asyncio.gather(*(task.aenqueue(order) for _ in range(int(count))))

    def enqueue_at_once(count, task, *words):
        if IS_ASYNC:
            return len(loop.run_until_complete(gather(count, tasks[task], steps.order(*words))))
        return len(steps.in_threads(count, lambda: tasks[task].enqueue(steps.order(*words))))

    async def enqueue_and_block(iterations, seconds, task, *words):
        adding = asyncio.create_task(tasks[task].aenqueue(steps.order(*words)))
        for _ in range(int(iterations)):
            await asyncio.sleep(0)
        time.sleep(float(seconds))
        return (await adding).id

    steps.produce(
        enqueue_at_once=enqueue_at_once,
        enqueue_and_block=lambda *words: loop.run_until_complete(enqueue_and_block(*words)),
        await_result=lambda task, id, seconds: call(tasks[task].handle(id), "result", float(seconds)),
        enqueue=lambda task, *words: call(tasks[task], "enqueue", steps.order(*words)).id,
        prepare=lambda task, *words: call(tasks[task].using(prepared=600), "enqueue", steps.order(*words)).id,
        debounce=lambda delay, task, *words: (
            call(
                tasks[task].using(key="k", rerun=True, replace=True, delay=float(delay)), "enqueue", steps.order(*words)
            ).id
        ),
        cancel=lambda task, id: int(call(tasks[task].handle(id), "cancel")),
        discard=lambda task, id: int(call(tasks[task].handle(id), "cancel", discard=True)),
        status=lambda task, id: call(tasks[task].handle(id), "status").state,
    )


if __name__ == "__main__":
    produce()
