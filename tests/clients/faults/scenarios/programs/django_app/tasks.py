import steps
from disque.django import options, schedule, signals
from django.dispatch import receiver
from django.tasks import TaskResultStatus, task
from django.tasks.signals import task_finished
from steps import APP


def declare(name, declared):
    """Django finds a task by the module and the name of its function."""

    def function(order: steps.Order):
        steps.run(order)

    function.__name__ = function.__qualname__ = name
    own = steps.task_options(declared)
    if "max_attempts" in own:
        own["attempts"] = own.pop("max_attempts")
    globals()[name] = task(queue_name=name)(options(**own)(function))
    return globals()[name]


tasks = {name: declare(name, declared) for name, declared in APP["tasks"].items()}
for each in APP.get("schedules", []):
    order = steps.order(each["name"], each["steps"])
    schedule(tasks[each["task"]], name=each["name"], every=each["every"], args=[order])
signals.worker_started.connect(steps.on_start)


@receiver(task_finished)
def report_errors(task_result, **_):
    if task_result.status == TaskResultStatus.FAILED:
        steps.report("error", task_result.id, task_result.errors[-1].exception_class_path.rpartition(".")[2])
        if APP.get("has_final_hook"):
            steps.report("final", task_result.args[0]["name"])
