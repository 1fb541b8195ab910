"""The Python program of test_generated.py, which describes it."""

import dataclasses
import json
import pathlib
import sys

import disque
import pydantic

role, url, file = sys.argv[1:]
worker = disque.Worker(url)
LEAVES = {"text": str, "float": float, "boolean": bool, "bytes": bytes, "blob": pydantic.StrictBytes}


def annotation_of(kind):
    """Return the annotation, and a function that makes its values. A pair is a model or a dataclass."""
    parts = list(map(annotation_of, kind[1:]))
    match kind[0], parts:
        case "list", [(inner, make)]:
            return list[inner], lambda value: list(map(make, value))
        case "map", [(inner, make)]:
            return dict[str, inner], lambda value: {key: make(each) for key, each in value.items()}
        case "optional", [(inner, make)]:
            return inner | None, lambda value: None if value is None else make(value)
        case "pair", [(first, make_first), (second, make_second)]:
            fields = {"first": first, "second": second}
            is_model = len(str(kind)) % 2
            pair = pydantic.create_model("P", **fields) if is_model else dataclasses.make_dataclass("P", fields.items())
            return pair, lambda value: pair(first=make_first(value["first"]), second=make_second(value["second"]))
    return LEAVES.get(kind[0], int), bytes if kind[0] in ("bytes", "blob") else lambda value: value


def plain(kind, value):
    """Return the value as the file has it, if its parts have the right classes. An integer may stand for a float."""
    match kind[0], value:
        case "optional", _:
            return None if value is None else plain(kind[1], value)
        case "list", list():
            return [plain(kind[1], each) for each in value]
        case "map", dict():
            return {key: plain(kind[1], each) for key, each in value.items()}
        case "pair", object(first=first, second=second):
            return {"first": plain(kind[1], first), "second": plain(kind[2], second)}
        case "bytes" | "blob", bytes():
            return list(value)
        case "float", int() | float():
            return float(value)
    return value if type(value) is LEAVES.get(kind[0], int) else NotImplemented


def declare(number, kind, values):
    annotation, make = annotation_of(kind)

    def grade(value):
        return str(values.index(found)) if (found := plain(kind, value)) in values else f"got {value!r}"

    def give(value):
        return make(values[value])

    grade.__annotations__, give.__annotations__ = {"value": annotation}, {"value": int, "return": annotation}
    takes, gives = worker.task(queue=f"takes-{number}")(grade), worker.task(queue=f"gives-{number}")(give)
    if role == "send":
        yield takes.queue, [takes.enqueue(make(each)).id for each in values]
        # The last release has no such task.
        if "pair" not in str(kind) and hasattr(disque, "RemoteTask"):
            bare = disque.RemoteTask(client, f"bare-{number}")
            yield bare.queue, [bare.enqueue(make(each)).id for each in values]
    if role == "ask":
        yield gives.queue, [grade(each.result()) for each in gives.enqueue_many((at,) for at in range(len(values)))]


client = disque.Disque(url)
cases = enumerate(json.loads(pathlib.Path(file).read_text()))
print(json.dumps(dict(each for number, case in cases for each in declare(number, case["type"], case["values"]))))
if role == "work":
    worker.run()
