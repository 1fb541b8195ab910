"""redis-py, redis-cli and openssl over TLS, at a server that demands a certificate and a password."""

import os
import subprocess

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness import HOST, PASSWORD, PATIENCE, Suite, equal, refused

PORT = int(os.environ["DISQUE_TLS_PORT"])
os.chdir(os.environ["DISQUE_CERTIFICATES"])


def connect(whose="client", credentials=f":{PASSWORD}"):
    files = {"ssl_ca_certs": "authority.crt", "ssl_certfile": f"{whose}.crt", "ssl_keyfile": f"{whose}.key"}
    return redis.Redis.from_url(f"rediss://{credentials}@{HOST}:{PORT}", retry=Retry(NoBackoff(), 0), **files)


def run(line):
    done = subprocess.run(line.split(), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE, check=False)
    return done.returncode, done.stdout + done.stderr


def user_does_a_job():
    connect().acl_setuser("ann", enabled=True, passwords=["+pw"], keys=["ann.*"], categories=["+@all"])
    command, body = connect(credentials="ann:pw").execute_command, os.urandom(1 << 20)
    job = command("ADDJOB", "ann.q", body, 0)
    equal(command("GETJOB", "FROM", "ann.q"), [[b"ann.q", job, body]])
    equal(command("ACKJOB", job), 1)
    refused(redis.exceptions.NoPermissionError, "No permissions", command, "QLEN", "other")


def redis_cli():
    cli = f"redis-cli -h {HOST} -p {PORT} --tls --cacert authority.crt --no-auth-warning -a {PASSWORD}"
    equal(run(f"{cli} --cert client.crt --key client.key PING"), (0, "PONG\n"))
    equal("PONG" in run(f"{cli} PING")[1], False)


def versions():
    client = f"openssl s_client -connect {HOST}:{PORT} -CAfile authority.crt -cert client.crt -key client.key -cipher ALL:@SECLEVEL=0"
    for version in ["-tls1_2", "-tls1_3"]:
        equal(run(f"{client} -verify_return_error {version}")[0], 0)
    for version in ["-tls1", "-tls1_1"]:
        # The alert shows that the server has refused, and not the client.
        status, output = run(f"{client} {version}")
        equal((status, "SSL alert number" in output), (1, True))


suite = Suite("TLS")
suite.case("redis-py makes a user, who does a large job", user_does_a_job)
suite.case("redis-py is refused with a certificate of another authority", refused, redis.ConnectionError, "", connect("intruder").ping)
suite.case("redis-cli gets in with a certificate only", redis_cli)
suite.case("openssl s_client gets TLS 1.2 and 1.3, and nothing older", versions)
suite.end()
