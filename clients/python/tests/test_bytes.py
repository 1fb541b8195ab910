"""Bytes arrive as the same bytes. docs/reference/task-format.md lists their forms."""

import dataclasses
import json
import pathlib
from collections.abc import Iterable
from typing import Annotated, Any, TypedDict

import disque
import pydantic
from pydantic import BaseModel
from servers import PATIENCE
from test_conversion import ConversionTest
from workers import WorkerTest

VECTORS = pathlib.Path(__file__).resolve().parents[3] / "tests/clients/task-values.json"
TYPES = {"bytes": bytes, "text": str, "integer": int, "float": float, "map of lists of bytes": dict[str, list[bytes]]}
#: The first is no UTF-8, and the second looks like base64.
SAMPLES = (b"\xff\x00", b"test", b"")
#: The bytes of "hi" in the field `content`, from Go, Python, Node.js and Rust.
FORMS = (("aGk=", "base64"), ("hi", "utf8"), ({"type": "Buffer", "data": [104, 105]}, None), ([104, 105], None))


class File(BaseModel):
    content: bytes
    name: str = "test"


class StrictFile(BaseModel, strict=True):
    content: Annotated[bytes, pydantic.Field(max_length=2)]


class OwnInit(File):
    def __init__(self, **fields):
        super().__init__(**fields)


class Deferred(BaseModel, defer_build=True):
    content: bytes


class Encoded(BaseModel):
    content: pydantic.Base64Bytes


class Hexadecimal(BaseModel, ser_json_bytes="hex", val_json_bytes="hex"):
    content: bytes


class Folder(BaseModel):
    default: bytes
    type: list[Folder]


@dataclasses.dataclass
class Record:
    content: bytes


class Fields(TypedDict):
    content: bytes


def as_vector(value):
    if isinstance(value, dict):
        return {key: list(map(as_vector, each)) for key, each in value.items()}
    return value.hex() if isinstance(value, bytes) else str(value) if isinstance(value, int) else value


class Reading(WorkerTest):
    def task(self, queue, annotation, function):
        function.__annotations__ = {"value": annotation, "return": Any}
        return self.worker.task(queue=queue)(function)

    def result_of(self, body, annotation):
        """Store the body as a result, and read it with this annotation."""

        def remote(): ...

        remote.__annotations__ = {"return": annotation}
        handle = disque.Worker(self.node.address).task(queue="results")(remote).enqueue()
        self.disque.command("ACKJOB", self.disque.fetch("results")[0].id, "RESULT", body)
        return handle.result(PATIENCE)

    def test_the_shared_vectors(self):
        vectors = json.loads(VECTORS.read_text())["vectors"]
        for name, annotation in TYPES.items():
            self.task(name, annotation, lambda value: as_vector(value))
        self.worker.deploy_window = 0
        self.start()
        for vector in vectors:
            with self.subTest(vector["about"]):
                if vector.get("is_bare"):
                    got = as_vector(self.result_of(vector["json"], TYPES[vector["type"]]))
                else:
                    [ended] = self.disque.wait(
                        self.disque.add(vector["type"], vector["json"], keep=60), timeout=PATIENCE
                    )
                    got = ended.result and json.loads(ended.result)
                self.assertEqual(float(got) if vector["type"] == "float" else got, vector["value"])

    def test_each_kind_of_record_reads_each_form(self):
        for annotation in (File, StrictFile, OwnInit, Deferred, Encoded, Hexadecimal, Record, Fields):
            for content, encoding in FORMS:
                with self.subTest(annotation=annotation, content=content):
                    types = {"$disque.types": {"/content": encoding}} if encoding else {}
                    got = self.result_of(json.dumps({"content": content} | types), annotation)
                    self.assertEqual(got["content"] if annotation is Fields else got.content, b"hi")

    def test_json_without_an_entry_keeps_its_meaning(self):
        self.assertEqual(self.result_of('"test"', bytes), b"test")
        self.assertEqual(self.result_of('"aGk="', pydantic.Base64Bytes), b"hi")
        self.assertEqual(self.result_of("[1]", bytes | list[int]), [1])
        mixed = self.result_of('[{"content":"6869"},[255]]', tuple[Hexadecimal, bytes])
        self.assertEqual((mixed[0].content, mixed[1]), (b"hi", b"\xff"))

    def test_a_receiver_without_a_type_gets_plain_json(self):
        got = self.result_of('{"$disque.value":"aGk=","$disque.types":{"/$disque.value":"base64"}}', Any)
        self.assertEqual((type(got), got), (str, "aGk="))

    def test_a_result_has_the_list_only_if_its_job_has_the_marker(self):
        @self.worker.task(queue="q")
        def reply() -> bytes:
            return b"test"

        self.start()
        self.assertEqual(reply.enqueue().result(PATIENCE), b"test")
        self.assertEqual(disque.RemoteTask(self.disque, "q").enqueue().result(PATIENCE), b"test")
        self.assertEqual(self.disque.call("q", "{}"), b'"test"')

    def test_a_callback_and_a_chunk_get_their_bytes(self):
        @self.worker.task(queue="chunks", chunk=10)
        def sizes(items: list[Record]) -> list[str]:
            return [each.content.hex() for each in items]

        @self.worker.task(queue="callbacks")
        def callback(content: bytes) -> str:
            return content.hex()

        self.start()
        handles = sizes.enqueue_many(map(Record, SAMPLES))
        from_go = '{"content":"aGk=","$disque.types":{"/content":"base64"}}'
        self.assertEqual([each.result(PATIENCE) for each in handles], [each.hex() for each in SAMPLES])
        self.assertEqual(self.disque.call("chunks", from_go), b'"6869"')
        self.assertEqual(self.disque.call("callbacks", f'{{"$after":[],"$body":{from_go}}}'), b'"6869"')


class Writing(ConversionTest):
    def test_bytes_arrive_in_each_kind_of_annotation(self):
        for content in SAMPLES:
            for annotation, value in (
                (bytes, content),
                (bytes | None, content),
                (int | bytes, content),
                (int | bytes, 1),
                (set[bytes], {content}),
                (tuple[str, bytes], ("test", content)),
                (dict[bytes, bytes], {b"key": content}),
                (File, File(content=content)),
                (OwnInit, OwnInit(content=content)),
                (Hexadecimal, Hexadecimal(content=content.hex())),
                (Folder, Folder(default=content, type=[Folder(default=content, type=[])])),
                (Record | None, Record(content)),
                (Fields, {"content": content}),
            ):
                with self.subTest(annotation=annotation, content=content):
                    self.assertEqual(self.send(annotation, value), value)
            self.assertEqual(list(self.send(Iterable[bytes], iter([content]))), [content])

    def test_the_body_names_the_text_that_stands_for_bytes(self):
        self.send(list[bytes], [b"test", b"\xff"])
        body = '{"value":["test",{"type":"Buffer","data":[255]}],"$disque.types":{"/value/0":"utf8"}}'
        self.assertEqual(self.tasks.enqueued[-1]._job.text, body)

    def test_bytes_that_would_arrive_as_something_else_are_refused(self):
        for annotation, value in ((Any, b"a"), (str | bytes, b"a"), (dict | bytes, b"\xff"), (tuple[Any], (b"a",))):
            with self.subTest(annotation):
                self.assertRaises(TypeError, self.send, annotation, value)
