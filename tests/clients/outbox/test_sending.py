"""The rules of the outbox's sender, which `flush` runs. The tests of one kind of application share their servers."""

import contextlib
import json
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest
from processes import wait_until
from shop import DRIVERS, Shop, call, frozen

DAY = 86_400
#: A row of version 1, which every later release must send. Do not change it.
STORED = (
    r'{"version":1,"token":"AAAAAAAAAAAAAAAA","body":"{\"name\" \t :\"\u00e9\"}  ","options":{"delay":600000,'
    r'"retry":7000,"ttl":900000,"keep":null,"replicate":2,"max_len":9,"priority":-3,"max_deliveries":2,"sync":true,'
    r'"group":"g","backoff":"1..2","attributes":{"priority":"x"}}}'
)


@pytest.fixture(scope="module", params=DRIVERS)
def shared_shop(request, open_shop, tmp_path_factory):
    with contextlib.ExitStack() as cleanup:
        yield open_shop(request.param, tmp_path_factory.mktemp("shop"), cleanup)


@pytest.fixture
def shop(shared_shop):
    for table in ("orders", "disque_outbox"):
        shared_shop.sql(f"DELETE FROM {table}")
    return shared_shop


@pytest.fixture
def writer(shop, tmp_path, cleanup):
    """A producer that has `rerun` and callbacks. Go lacks them, and must still send such rows."""
    return Shop("node", shop.url, shop.nodes, tmp_path, cleanup) if shop.compiled else shop


@pytest.fixture
def queue():
    return uuid.uuid4().hex


def pause(shop, queue, direction="in"):
    for node in shop.nodes:
        node.ask("PAUSE", queue, direction)


def set_policy(shop, queue, *words):
    for node in shop.nodes:
        node.ask("QCONF", "SET", queue, *words)


def insert_unchecked(shop, queue, name, **options):
    """Insert a row as 0.10.0 does, which leaves these options for the server to refuse."""
    job = {"version": 1, "token": uuid.uuid4().hex, "body": json.dumps({"name": name}), "options": options}
    shop.insert(queue, json.dumps(job))


def test_only_committed_rows_are_sent(shop, queue):
    shop.order(call("rolled back", queue), end="rollback")
    shop.order(call("committed", queue))
    assert not shop.jobs(queue)
    shop.flush()
    assert shop.take(queue, 1) == ["committed"]
    assert not shop.rows() and not shop.is_locked()


def test_text_stays_text(shop, queue):
    text = "'); DROP TABLE orders; -- \\ ? $1 %s :x {a,\"b} é😀"
    pause(shop, queue := queue + text)
    shop.order(call(text, queue, key=text + "\0", attributes={text: text}))
    shop.flush()
    pause(shop, queue, "none")
    shop.flush()
    [job] = shop.jobs(queue)
    assert (job["key"], job["attributes"]) == (text.encode() + b"\0", [text.encode()] * 2)
    assert shop.take(queue, 1) == [text]


def test_a_stored_row_of_version_1_is_sent(shop, queue):
    shop.insert(queue, STORED)
    shop.flush()
    [job] = shop.jobs(queue)
    assert job["body"].decode() == '{"name" \t :"é"}  '
    assert (job["key"], job["window"]) == (b"disque-resend:AAAAAAAAAAAAAAAA", 3600)
    assert [job[name] for name in ("retry", "repl", "priority", "max-deliveries", "group")] == [7, 2, -3, 2, b"g"]
    assert (job["attributes"], job["backoff"]) == ([b"priority", b"x"], b"1s..2s")
    assert 500 < job["delay"] <= 600 and 1300 < job["ttl"] <= 1500 and job["keep"] == 0


def test_all_languages_write_the_same_options(shop, queue):
    times = {"delay": 600, "lease": 7, "ttl": 900, "keep": None, "backoff": [1, 2]}
    numbers = {"replicate": 2, "max_len": 9, "priority": -3, "max_attempts": 2}
    expected = json.loads(STORED)
    if shop.compiled:  # It can state neither of these, and writes all durations in milliseconds.
        del times["keep"], numbers["max_len"], expected["options"]["keep"], expected["options"]["max_len"]
        expected["options"]["backoff"] = "1000ms..2000ms"
    shop.order(call("a", queue, **times, **numbers, sync=True, group="g", attributes={"priority": "x"}))
    written = json.loads(shop.rows()[0].job)
    assert written == expected | {"token": written["token"], "body": '{"name":"a"}'}


def test_defaults_yield_to_the_policy_and_stated_options_do_not(shop, queue):
    set_policy(shop, queue, "retry", 33, "ttl", 5000)
    shop.order(call("a", queue + "-plain"), call("b", queue, group="g"), call("c", queue, group="g", lease=60))
    shop.flush()
    [plain], [ruled, stated] = shop.jobs(queue + "-plain"), shop.jobs(queue)
    assert [plain[name] for name in ("task-format", "retry", "default-max-deliveries", "keep")] == [1, 60, 14, 3600]
    assert plain["ttl"] > 2**30
    assert (ruled["retry"], stated["retry"]) == (33, 60) and ruled["ttl"] <= 5000


def test_delay_counts_from_the_call_and_ttl_from_the_due_time(shop, queue):
    now = datetime.now(UTC)
    future, past = ((now + timedelta(days=days)).isoformat() for days in (4, -1))
    cases = [{"delay": 3 * DAY, "ttl": 5 * DAY}, {"delay": 60}, {"at": future}, {"at": past, "ttl": 600}]
    cases += [{"delay": 3 * DAY, "ttl": 2.5 * DAY}]
    shop.order(*(call(number, f"{queue}{number}", **options) for number, options in enumerate(cases)))
    yesterday = "datetime(created, '-1 day')" if "sqlite" in shop.kind else "created - interval '1 day'"
    shop.sql(f"UPDATE disque_outbox SET created = {yesterday}")
    shop.flush()
    [delayed], [dated] = shop.jobs(f"{queue}0"), shop.jobs(f"{queue}2")
    assert [round(seconds / 3600) for seconds in (delayed["delay"], delayed["ttl"], dated["delay"])] == [
        48,
        48 + 120,
        96,
    ]
    assert round(shop.jobs(f"{queue}4")[0]["ttl"] / 3600) == 48 + 60, "the TTL does not begin after the delay"
    assert shop.take(f"{queue}1", 1) + shop.take(f"{queue}3", 1) == ["1", "3"]


def test_an_overdue_row_with_replace_leaves_time_to_be_replaced(shop, queue):
    cases = [{"delay": 60, "replace": True}, {"delay": 60}, {"replace": True}]
    shop.order(*(call(number, f"{queue}{number}", key="k", **options) for number, options in enumerate(cases)))
    shop.sql("UPDATE disque_outbox SET created = '2000-01-01 00:00:00'")
    shop.flush()
    assert [shop.jobs(f"{queue}{number}")[0]["delay"] for number in range(3)] == [1, 0, 0]


@pytest.mark.parametrize(("options", "repeats"), [({}, 0), ({"key": "k", "window": 600}, 0), ({"key": "k"}, 1)])
def test_a_row_that_outlives_its_job_repeats_it_only_with_a_key_and_no_window(shop, queue, options, repeats):
    shop.order(call("a", queue, **options))
    [row] = shop.rows()
    shop.flush()
    shop.take(queue, 1)
    shop.insert(queue, row.job)
    shop.flush()
    assert len(shop.jobs(queue)) == repeats and not shop.rows()


def test_a_resend_finds_the_job_on_another_node(shop, queue):
    for number, node in enumerate(shop.nodes):
        shop.order(call(number, queue, replicate=1))
        key = "disque-resend:" + json.loads(shop.rows()[-1].job)["token"]
        node.ask("ADDJOB", queue, "first", 0, "REPLICATE", 1, "DEDUP", key)
    shop.flush()
    assert [job["body"] for job in shop.jobs(queue)] == [b"first"] * 3 and not shop.rows()


def test_rows_with_one_key_go_in_order_also_across_groups(shop, queue):
    shop.order(*(call(n, queue, key="k", replace=True, group="long" if n < 20 else f"g{n}") for n in range(30)))
    shop.flush()
    assert shop.take(queue, 1) == ["29"]


def test_rerun_keeps_the_first_and_the_last_job_ahead_of_their_group(shop, writer, queue):
    writer.order(*(call(n, queue, key="k", rerun=True) for n in range(10)), call("next", queue, group="k"))
    shop.flush()
    assert shop.take(queue, 3) == ["0", "9", "next"]


def test_a_callback_waits_for_its_members(shop, writer, queue):
    member = shop.disque.add(queue, "{}", keep=600)
    writer.order(call("a", queue, after=[member], group="g"))
    assert json.loads(shop.rows()[0].job)["options"]["if_succeeded"] is True
    shop.flush()
    [callback] = [job for job in shop.jobs(queue) if job["id"] != member.encode()]
    assert callback["after"] == [member.encode()] and json.loads(callback["body"])["$after"]
    shop.disque.cancel(member)
    wait_until(lambda: shop.jobs(f"{queue}.dead"), "the server has dead-lettered it")


def test_a_callback_of_an_earlier_release_leaves_the_check_of_successes_to_its_worker(shop, queue):
    member = shop.disque.add(f"{queue}-members", "{}", keep=600)
    body = json.dumps({"$after": [["members", member]], "$body": {}}) + " only-if-succeeded"
    shop.insert(queue, json.dumps({"version": 1, "token": queue, "body": body, "options": {}, "members": [member]}))
    shop.flush()
    assert [(job["body"], job["after"]) for job in shop.jobs(queue)] == [(body.encode(), [member.encode()])]


def test_max_wait_bounds_the_delay_of_a_row_that_replaces_another(shop, queue):
    for name in "ab":
        insert_unchecked(shop, queue, name, key="k", replace=True, delay=600_000, max_wait=1500)
    shop.flush()
    assert shop.take(queue, 1) == ["b"]


@pytest.mark.parametrize(("options", "code"), [({"priority": 99_999}, "ERR"), ({"replicate": 9}, "NOREPL")])
def test_a_refused_row_waits_and_its_group_continues(shop, queue, options, code):
    shop.order(call("a", queue, group="g"))
    insert_unchecked(shop, queue, "bad", group="g", **options)
    shop.order(call("c", queue, group="g"))
    shop.flush()
    assert shop.take(queue, 2) == ["a", "c"]
    [row] = shop.rows()
    created, due = (datetime.fromisoformat(str(each)) for each in (row.created, row.due))
    assert row.error.startswith(code) and due - created >= timedelta(minutes=1)
    shop.sql("UPDATE disque_outbox SET job = :job", job=json.dumps(json.loads(row.job) | {"options": {}}))
    shop.flush()
    assert shop.rows()
    shop.sql("UPDATE disque_outbox SET due = created")
    shop.flush()
    assert shop.take(queue, 1) == ["bad"]


def test_each_invalid_option_counts_as_err(shop, queue):
    cases = [{"max_len": -1}, {"replicate": 0}, {"ttl": 0}, {"group": ""}, {"key": "k" * 2000}, {"max_deliveries": -1}]
    cases += [{"backoff": "2..1"}, {"attributes": {"a": "x" * 5000}}]
    for options in cases:
        insert_unchecked(shop, queue, "bad", **options)
    shop.flush()
    assert [row.due and row.error[:4] for row in shop.rows()] == ["ERR "] * len(cases)


def test_unreadable_rows_stay_and_block_nothing(shop, queue):
    options = [None, [], {"new\0\ud800": 1}, {"delay": "soon"}, {"group": {}}, {"constructor": None}]
    changes = [{"version": 2}, {"token": ""}, {"body": 1}, {"members": 1}, *({"options": each} for each in options)]
    texts = ["", "{", "null", "[]", *(json.dumps(json.loads(STORED) | change) for change in changes)]
    for text in texts:
        shop.insert(queue, text)
    shop.order(call("a", queue))
    shop.flush()
    assert shop.take(queue, 1) == ["a"]
    assert [row.job for row in shop.rows() if row.due and row.error.startswith("the row is unreadable")] == texts


def test_a_paused_queue_blocks_no_other_and_keeps_its_order(shop, queue):
    pause(shop, queue)
    shop.order(*(call(n, queue, group=f"g{n % 30}") for n in range(210)), call("other", queue + "-other"))
    began = time.monotonic()
    shop.flush()
    warnings = [line for line in shop.lines("web.log") if f"disque_outbox: a job for {queue}" in line]
    assert 1 <= len(warnings) <= 1 + (time.monotonic() - began) / 10
    assert shop.take(queue + "-other", 1) == ["other"]
    assert [row.error and row.error.split()[0] for row in shop.rows()] == ["PAUSED"] * 30 + [None] * 180
    pause(shop, queue, "none")
    shop.flush()
    assert [number for number in map(int, shop.take(queue, 210)) if number % 30 == 0] == list(range(0, 210, 30))


def test_the_lock_of_another_sender_holds_until_it_expires(shop, queue):
    shop.sql("INSERT INTO disque_outbox VALUES (-1, '', 'other', CURRENT_TIMESTAMP, '2999-01-01 00:00:00', NULL)")
    shop.order(call("a", queue))
    shop.flush()
    assert shop.rows() and shop.is_locked()
    shop.expire_lock()
    shop.flush()
    assert shop.take(queue, 1) == ["a"]


def test_a_slow_sender_deletes_neither_a_new_row_nor_the_lock_of_its_successor(shop, queue):
    shop.order(call("a", queue))
    [old] = shop.rows()
    with ThreadPoolExecutor() as threads, frozen(shop.nodes):
        flush = threads.submit(shop.flush)
        wait_until(shop.is_locked, "the sender has the lock")
        shop.sql("DELETE FROM disque_outbox")
        insert_unchecked(shop, queue, "refused", priority=99_999)
        shop.sql("INSERT INTO disque_outbox VALUES (-1, '', 'other', CURRENT_TIMESTAMP, '2999-01-01 00:00:00', NULL)")
    flush.result()
    assert shop.rows()[0].id > old.id and shop.is_locked()
