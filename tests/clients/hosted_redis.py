"""Commands over HTTP with the client library of a hosted Redis, upstash-redis, which knows nothing of us."""

import contextlib
import socket
import threading

from upstash_redis import Redis
from upstash_redis.errors import UpstashError

from harness import HOST, LOCKED_PORT, PASSWORD, PORT, Suite, equal, refused

# `run` gives every server this port for HTTP.
HTTP_BELOW = 10000


def client(port=LOCKED_PORT, token=PASSWORD):
    return Redis(url=f"http://{HOST}:{port - HTTP_BELOW}", token=token, rest_retries=0, allow_telemetry=False)


def turn_on():
    """By the port for clients, as an operator does."""
    for port, login in ((PORT, b""), (LOCKED_PORT, b"AUTH %s\r\n" % PASSWORD.encode())):
        with socket.create_connection((HOST, port), 20) as stream:
            stream.sendall(login + b"CONFIG SET http-commands yes\r\nQUIT\r\n")
            answer = b"".join(iter(lambda: stream.recv(4096), b""))
            equal(answer.replace(b"+OK\r\n", b""), b"")


suite = Suite("hosted redis")


def a_job_is_added_fetched_and_acknowledged():
    redis, queue = client(), suite.queue()
    job = redis.execute(["ADDJOB", queue, "grün & \"quoted\"", 0])
    equal(job.startswith("D-"), True)
    equal(redis.execute(["GETJOB", "FROM", queue]), [[queue, job, "grün & \"quoted\""]])
    equal(redis.execute(["ACKJOB", job]), 1)
    equal(redis.execute(["GETJOB", "NOHANG", "FROM", queue]), None)


def a_waiting_client_gets_the_job_that_comes():
    queue, got = suite.queue(), []
    worker = threading.Thread(target=lambda: got.append(client().execute(["GETJOB", "FROM", queue])))
    worker.start()
    job = client().execute(["ADDJOB", queue, "late", "0"])
    worker.join()
    equal(got, [[[queue, job, "late"]]])


def a_pipeline_has_its_answers_in_order():
    redis, queue = client(), suite.queue()
    pipeline = redis.pipeline()
    pipeline.execute(["ADDJOBS", queue, 0, "BODIES", "a", "b"]).execute(["QLEN", queue]).ping("end")
    jobs, count, end = pipeline.exec()
    equal((len(jobs), count, end), (2, 2, "end"))


def a_transaction_runs_whole_or_not_at_all():
    redis, queue = client(), suite.queue()
    _, count = redis.multi().execute(["ADDJOB", queue, "a", 0]).execute(["QLEN", queue]).exec()
    equal(count, 1)
    broken = redis.multi().execute(["ADDJOB", queue, "b", 0]).execute(["NOSUCH"])
    # The library trips over the single error that Upstash documents for a discarded transaction.
    with contextlib.suppress(UpstashError, AttributeError):
        broken.exec()
    equal(redis.execute(["QLEN", queue]), 1)


def errors_are_errors():
    refused(UpstashError, "TTL must be a number > 0", client().execute, ["ADDJOB", "q", "b", "0", "TTL", "0"])
    refused(UpstashError, "NOAUTH", client(token="wrong").execute, ["PING"])


suite.case("it is turned on while the server runs", turn_on)
suite.case("a job is added, fetched and acknowledged", a_job_is_added_fetched_and_acknowledged)
suite.case("a waiting client gets the job that comes", a_waiting_client_gets_the_job_that_comes)
suite.case("a pipeline has its answers in order", a_pipeline_has_its_answers_in_order)
suite.case("a transaction runs whole or not at all", a_transaction_runs_whole_or_not_at_all)
suite.case("errors are errors", errors_are_errors)
suite.end()
