package disque

// tests/clients/outbox tests the outbox with PostgreSQL.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

// A recordingTx keeps the arguments of each statement.
type recordingTx struct {
	arguments [][]any
	err       error
}

func (tx *recordingTx) ExecContext(_ context.Context, _ string, arguments ...any) (sql.Result, error) {
	tx.arguments = append(tx.arguments, arguments)
	return nil, tx.err
}

func (tx *recordingTx) Rollback() error { return nil }

func offlineOutbox(t *testing.T, options ...Option) (*Worker, *Outbox) {
	client := must(Open("unused.invalid", options...))
	t.Cleanup(func() { client.Close() })
	worker := NewWorker(client)
	return worker, must(NewOutbox(worker, nil))
}

func TestARowHasThePrefixThePartitionTheCostAndAMiddlewaresAttributes(t *testing.T) {
	_, outbox := offlineOutbox(t, QueuePrefix("shop:"), WrapEnqueue(func(ctx context.Context, call *EnqueueCall, next func(context.Context) error) error {
		call.Attributes["trace"] = "1"
		return next(ctx)
	}))
	task, tx := NewTask[string, int]("mail", Partitioned(), CostFunc(func(text string) int { return len(text) })), &recordingTx{}
	check(t, "error", task.EnqueueTx(t.Context(), outbox, tx, "abc", Partition("acme"), Key("k"), Window(time.Minute)), nil)
	job := must(decodeRow(tx.arguments[0][1].(string)))
	check(t, "queue", tx.arguments[0][0], "shop:mail/acme")
	check(t, "body", *job.Body, `"abc"`)
	check(t, "options", string(job.Stated), `{"window":60000,"cost":3,"key":"k","attributes":{"trace":"1"}}`)
}

// sendRow adds the job of a row with these options.
func (s *stage) sendRow(queue, body, options string) {
	s.Helper()
	job := must(decodeRow(fmt.Sprintf(`{"version":1,"token":"t","body":%q,"options":%s}`, body, options)))
	check(s.T, "the row's error", (&rowAddition{job, s.client, queue, 0}).send(s.ctx), nil)
}

func TestARowGetsTheDefaultsOfTasksUnlessItStatesNull(t *testing.T) {
	s := newStage(t)
	for options, want := range map[string]string{
		`{}`: "1 60 3600 14 1s..1h",
		`{"retry":null,"keep":null,"max_deliveries":null,"backoff":null}`: "1 300 0 0 default",
	} {
		s.sendRow(options, "1", options)
		job := fieldsOf(s.server.ask("SHOW", "KEY", options, resendPrefix+"t"))
		check(t, options, fmt.Sprint(job["task-format"], job["retry"], job.number("keep"), job["delivery-limit"], " ", job["default-backoff"]), want)
	}
}

func TestTheRowsOfCallbacksKeepTheirMeaning(t *testing.T) {
	s := newStage(t)
	s.server.ask("ACL", "SETUSER", "blind", "on", ">secret", "~summary", "+@all")
	blind := stageAt(t, s.server, "blind:secret@"+s.server.address)
	member, tx := enqueue(s, size, "a"), &recordingTx{}
	_, outbox := offlineOutbox(t)
	check(t, "error", summary.EnqueueTx(s.ctx, outbox, tx, "new", After(member), Key("strict"), Group("g")), nil)
	check(t, "error", summary.EnqueueTx(s.ctx, outbox, tx, "new", After(member), Key("lenient"), AlsoAfterFailures()), nil)
	checkContains(t, tx.arguments[0][1], `"options":{"if_succeeded":true,"key":"strict","group":"g"},"members":["`+member.ID())
	oldRow := func(key, ending string) string {
		body := `{"$after":[["size","` + member.ID() + `"]],"$body":"old"  }` + ending
		return fmt.Sprintf(`{"version":1,"token":"t","body":%q,"options":{"key":%q},"members":[%q]}`, body, key, member.ID())
	}
	send := func(sender *stage, row string) (*Handle[string], error) {
		job := must(decodeRow(row))
		err := (&rowAddition{job, sender.client, "summary", 0}).send(s.ctx)
		return summary.Find(s.client, fieldsOf(s.server.ask("SHOW", "KEY", "summary", *job.options.Key)).text("id")), err
	}
	_, err := send(blind, text(tx.arguments[0][1]))
	checkContains(t, err, "NOPERM")
	failing := []*Handle[string]{
		must(send(s, text(tx.arguments[0][1]))), must(send(s, oldRow("a", onlyIfSucceeded))), must(send(blind, oldRow("b", onlyIfSucceeded))),
	}
	running := []*Handle[string]{must(send(s, text(tx.arguments[1][1]))), must(send(s, oldRow("c", ""))), must(send(blind, oldRow("d", "")))}
	serve(s, summary, summarize)
	s.awaitAnotherSnooze()
	s.finish("size", "NACK", "DEAD")
	for _, callback := range failing {
		awaitState(s, callback, Failed)
	}
	for _, callback := range running {
		checkContains(t, must(callback.Result(s.ctx)), " failed")
	}
}

func TestARowWithRerunReplacesAJobThatKeepsFailing(t *testing.T) {
	s, runs := newStage(t), make(chan string, 2)
	const options = `{"key":"k","rerun":true,"backoff":"1h..1h"}`
	serve(s, echo, func(_ context.Context, text string) (string, error) {
		runs <- text
		return "", errors.New("down")
	})
	s.sendRow("echo", `"first"`, options)
	check(t, "run", receive(t, runs), "first")
	awaitState(s, echo.Find(s.client, fieldsOf(s.server.ask("SHOW", "KEY", "echo", "k")).text("id")), Retrying)
	s.sendRow("echo", `"second"`, options)
	check(t, "run", receive(t, runs), "second")
}

func TestEnqueueTxRefusesAJobThatCouldNeverBeSent(t *testing.T) {
	_, outbox := offlineOutbox(t)
	tx := &recordingTx{}
	for want, options := range map[string][]Option{
		"a Lease of 0": {Lease(0)}, "use Key": {Keys("k")}, "need a Key": {Replace()}, "must be UTF-8": {Key("\xff")},
		"at most 16 attributes": {Attribute("a", strings.Repeat("x", 5000))}, "Poll is no option": {Poll(time.Second)},
		"less than 68 years": {Delay(70 * 365 * day), TTL(time.Hour)},
	} {
		checkContains(t, echo.EnqueueTx(t.Context(), outbox, tx, "a", options...), want)
	}
	checkContains(t, NewTask[int, int]("a\x00").EnqueueTx(t.Context(), outbox, tx, 1), "NUL")
	checkContains(t, echo.EnqueueTx(t.Context(), outbox, nil, "a"), "the transaction is nil")
	check(t, "statements", len(tx.arguments), 0)
	tx.err = sql.ErrTxDone
	check(t, "the database's error", errors.Is(echo.EnqueueTx(t.Context(), outbox, tx, "a"), sql.ErrTxDone), true)
	tx.err = sqlError(undefinedTable)
	checkContains(t, echo.EnqueueTx(t.Context(), outbox, tx, "a"), "Outbox.CreateTableSQL")
}

type sqlError string

func (e sqlError) Error() string    { return string(e) }
func (e sqlError) SQLState() string { return string(e) }

func TestAnOutboxWithoutADatabaseSendsNothing(t *testing.T) {
	worker, outbox := offlineOutbox(t)
	echo.Handle(worker, repeat)
	checkContains(t, worker.Run(t.Context()), "needs a database")
	checkContains(t, outbox.Flush(t.Context()), "needs a database")
	_, err := NewOutbox(worker, nil, Poll(0))
	checkContains(t, err, "Poll: it must be above 0")
}

func TestACaptureRecordsTheJobsOfAnOutbox(t *testing.T) {
	capture := must(NewCapture())
	worker := NewWorker(capture.Client())
	outbox := must(NewOutbox(worker, nil))
	echo.Handle(worker, repeat)
	check(t, "error", echo.EnqueueTx(t.Context(), outbox, nil, "a", Group("g")), nil)
	checkContains(t, echo.EnqueueTx(t.Context(), outbox, nil, "b", Lease(0)), "a Lease of 0")
	jobs := must(echo.Captured(capture))
	check(t, "jobs", fmt.Sprint(len(jobs), jobs[0].Data, jobs[0].Group), "1ag")
	_, err := echo.Perform(t.Context(), worker, jobs[0].Data, nil)
	check(t, "Perform", err, nil)
}
