package disque

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// passOn continues with the task summary.
func passOn(ctx context.Context, text string) (string, error) {
	return text, summary.EnqueueNext(ctx, text+"!")
}

func TestASuccessorIsAddedOnceAlthoughTheReplyIsLost(t *testing.T) {
	var isArmed atomic.Bool
	s, commands := newProxiedStage(t, func(reply string) bool {
		return !(strings.HasPrefix(reply, "+D-") && isArmed.CompareAndSwap(true, false))
	})
	job := enqueue(s, echo, "a")
	isArmed.Store(true)
	stop, ended := serve(s, echo, passOn)
	check(t, "result", must(job.Result(s.ctx)), "a")
	stop()
	check(t, "Run", receive(t, ended), nil)
	check(t, "sendings", strings.Count(commands.String(), "THEN"), 2)
	check(t, "successors", s.server.ask("QLEN", "summary"), any(int64(1)))
	successor := s.server.show(s.server.show(job.ID()).text("successor"))
	check(t, "successor", fmt.Sprint(successor["body"], successor["task-format"]), `"a!"1`)
}

func TestATaskContinuesItselfUnderOneKey(t *testing.T) {
	s, parts := newStage(t), make(chan int, 3)
	export := NewTask[int, int]("export", Key("users"))
	serve(s, export, func(ctx context.Context, start int) (int, error) {
		if parts <- start; start == 2 {
			return start, nil
		}
		return start, export.EnqueueNext(ctx, start+1)
	})
	enqueue(s, export, 0)
	check(t, "parts", fmt.Sprint(receive(t, parts), receive(t, parts), receive(t, parts)), "0 1 2")
}

func TestOnlyAFunctionThatSucceedsAddsItsOneSuccessor(t *testing.T) {
	s, ended := newStage(t), make(chan context.Context, 9)
	worker := NewWorker(s.client)
	worker.Use(func(ctx context.Context, job *Job, next func(context.Context) error) error {
		if err := next(ctx); string(job.Body) != `"swallowed"` {
			return err
		}
		return nil
	})
	echo.Handle(worker, func(ctx context.Context, kind string) (string, error) {
		ended <- ctx
		must(passOn(ctx, kind))
		if kind == "twice" {
			return passOn(ctx, kind)
		}
		return "", GiveUp(errors.New("down"))
	})
	s.run(worker)
	checkContains(t, awaitState(s, enqueue(s, echo, "twice"), Failed).Error, "a job has one successor")
	awaitState(s, enqueue(s, echo, "fails"), Failed)
	awaitState(s, enqueue(s, echo, "swallowed"), Succeeded)
	check(t, "successors", s.server.ask("QLEN", "summary"), any(int64(0)))
	for _, ctx := range []context.Context{s.ctx, receive(t, ended)} {
		check(t, "outside the function", summary.EnqueueNext(ctx, "late"), errNoRunningJob)
	}
}

func TestARefusedSuccessorFailsTheAttempt(t *testing.T) {
	s := newStage(t)
	s.server.ask("PAUSE", "summary", "in")
	serve(s, echo, passOn)
	status := awaitState(s, enqueue(s, echo, "a", Backoff(time.Hour, time.Hour)), Retrying)
	checkContains(t, fmt.Sprint(status.Attempt, status.Error), "1the successor was refused: disque: PAUSED")
}

func TestAJobKeepsItsLeaseWhileItsSuccessorLacksRoom(t *testing.T) {
	s := newStage(t)
	s.server.ask("QCONF", "SET", "summary", "max-length", 1)
	enqueue(s, summary, "in the way")
	var runs atomic.Int32
	serve(s, echo, func(ctx context.Context, text string) (string, error) { runs.Add(1); return passOn(ctx, text) })
	job := enqueue(s, echo, "a")
	s.awaitLog("cannot add the successor")
	eventually(t, "the lease is renewed", func() bool { return s.server.calls("working") > 0 })
	s.finish("summary", "ACKJOB")
	check(t, "result and runs", fmt.Sprint(must(job.Result(s.ctx)), runs.Load()), "a1")
}

func TestALastingShortageUsesUpNoAttempt(t *testing.T) {
	s := newStage(t)
	worker := NewWorker(s.client)
	worker.settings.shortageLimit = 0
	echo.Handle(worker, func(ctx context.Context, text string) (string, error) {
		return text, summary.EnqueueNext(ctx, text, Replicate(2))
	})
	s.run(worker)
	status := awaitState(s, enqueue(s, echo, "a", MaxAttempts(1)), Delayed)
	checkContains(t, fmt.Sprint(status.Attempt, status.Error), "0the successor was refused: disque: NOREPL")
}

func TestAMemberThatSplitsAfterItsCancellationLeavesNoPart(t *testing.T) {
	for name, returned := range map[string]error{"it succeeds": nil, "it returns the cause": ErrCancelled} {
		t.Run(name, func(t *testing.T) {
			s, started, parts := newStage(t), make(chan struct{}), make(chan *Handle[int], 1)
			outer := enqueue(s, summary, "outer", After(enqueue(s, echo, "a")))
			serve(s, echo, func(ctx context.Context, text string) (string, error) {
				close(started)
				<-ctx.Done()
				part := must(size.Enqueue(context.WithoutCancel(ctx), s.client, text))
				parts <- part
				return "", errors.Join(summary.EnqueueNext(ctx, "inner", After(part)), returned)
			})
			receive(t, started)
			check(t, "CancelBatch", must(outer.CancelBatch(s.ctx)), true)
			awaitState(s, receive(t, parts), Cancelled)
		})
	}
}
