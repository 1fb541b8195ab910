# mypy: allow-untyped-decorators, allow-subclassing-any
from datetime import date

from disque.django import after
from django.http import Http404, HttpRequest, JsonResponse
from django.tasks import TaskResultStatus, default_task_backend
from django.tasks.exceptions import TaskResultDoesNotExist
from django.urls import path, reverse
from django.views.decorators.http import require_POST
from pydantic import BaseModel, ValidationError  # type: ignore[import-not-found, unused-ignore]

from .tasks import Order, summarize, write_invoice


class Run(BaseModel):
    due: date
    orders: list[Order]


@require_POST
def start_run(request: HttpRequest) -> JsonResponse:
    try:
        run = Run.model_validate_json(request.body)
    except ValidationError as error:
        return JsonResponse({"error": str(error)}, status=400)
    invoices = [write_invoice.enqueue(order, run.due) for order in run.orders]
    summary = after(invoices, summarize, only_if_succeeded=False).enqueue()
    urls = [reverse("task", args=[result.id]) for result in (summary, *invoices)]
    return JsonResponse({"summary": urls[0], "invoices": urls[1:]}, status=202)


def show_task(request: HttpRequest, id: str) -> JsonResponse:
    try:
        result = default_task_backend.get_result(id)
    except TaskResultDoesNotExist:
        raise Http404 from None
    if result.status == TaskResultStatus.SUCCESSFUL:
        return JsonResponse({"status": result.status, "result": result.return_value})
    if result.status == TaskResultStatus.FAILED:
        return JsonResponse({"status": result.status, "error": result.errors[-1].traceback.splitlines()[-1]})
    return JsonResponse({"status": result.status, "progress": default_task_backend.status(id).progress})


urlpatterns = [path("runs", start_run), path("tasks/<path:id>", show_task, name="task")]
