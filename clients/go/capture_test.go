package disque

import (
	"context"
	"errors"
	"fmt"
	"math"
	"testing"
	"time"
)

func TestACaptureRecordsWhatAWorkerWouldGet(t *testing.T) {
	type order struct {
		Number int
		Secret string `json:"-"`
	}
	ctx, task := t.Context(), NewTask[order, int]("order", Partitioned(), Priority(2))
	capture := must(NewCapture(QueuePrefix("shop:"), WrapEnqueue(func(ctx context.Context, call *EnqueueCall, next func(context.Context) error) error {
		call.Attributes["trace"] = "1"
		return next(ctx)
	})))
	client := capture.Client()
	first := must(task.Enqueue(ctx, client, order{1, "lost"}, Delay(time.Hour), Key("k"), Group("g"), Partition("a.b")))
	many := must(task.EnqueueMany(ctx, client, []order{{Number: 2}, {Number: 3}}))
	must(echo.Enqueue(ctx, client, "other"))
	check(t, "Cancel", must(many[1].Cancel(ctx)), true)

	jobs := must(task.Captured(capture))
	check(t, "count", len(jobs), 3)
	check(t, "first", fmt.Sprint(jobs[0]), fmt.Sprint(CapturedJob[order]{
		ID: first.ID(), Queue: "shop:order/a%2Eb", Data: order{Number: 1}, Delay: time.Hour, Key: "k", Group: "g", Partition: "a.b",
		Priority: 2, Cost: 1, Attributes: map[string]string{"trace": "1"},
	}))
	check(t, "last", fmt.Sprint(jobs[2].Data.Number, jobs[1].IsCancelled, jobs[2].IsCancelled), "3 false true")
	for want, job := range map[State]*Handle[int]{Delayed: first, Waiting: many[0], Cancelled: many[1], Unknown: task.Find(client, madeUpID())} {
		check(t, "state", must(job.Status(ctx)).State, want)
	}
	_, err := NewTask[int, int]("echo").Captured(capture)
	checkContains(t, err, "does not fit")
}

func TestACaptureRefusesWhatNeedsAServer(t *testing.T) {
	ctx, capture := t.Context(), must(NewCapture())
	_, resultErr := must(echo.Enqueue(ctx, capture.Client(), "a")).Result(ctx)
	_, doErr := capture.Client().Do(ctx, "PING")
	worker := NewWorker(capture.Client())
	echo.Handle(worker, repeat)
	for _, err := range []error{resultErr, doErr, worker.Run(ctx)} {
		check(t, fmt.Sprint(err), errors.Is(err, errNoServer), true)
	}
	ended, cancel := context.WithCancel(ctx)
	cancel()
	_, err := echo.Enqueue(ended, capture.Client(), "b")
	check(t, "a cancelled call", errors.Is(err, context.Canceled) && len(must(echo.Captured(capture))) == 1, true)
}

func TestPerformRunsAnAttemptAsAWorkerWould(t *testing.T) {
	task := NewTask[string, any]("task", MaxAttempts(3), TimeLimit(time.Millisecond), Partitioned())
	worker := NewWorker(must(NewCapture()).Client())
	var wrapped, finals int
	worker.Use(func(ctx context.Context, _ *Job, next func(context.Context) error) error { wrapped++; return next(ctx) })
	task.OnFinalFailure(worker, func(context.Context, string, error) error { finals++; return nil })
	task.Handle(worker, func(ctx context.Context, kind string) (any, error) {
		switch job := JobFrom(ctx); kind {
		case "describe":
			return fmt.Sprintln(job.ID, job.Queue, job.Attempt, must(job.MaxAttempts(ctx)), job.Attributes), nil
		case "hang":
			<-ctx.Done()
			return nil, context.Cause(ctx)
		case "snooze":
			return nil, Snooze(time.Hour)
		case "give up":
			return nil, GiveUp(nil)
		case "NaN":
			return math.NaN(), nil
		}
		panic("boom")
	})
	tests := []struct {
		kind   string
		job    *Job
		want   string
		finals int
	}{
		{"describe", &Job{ID: "id", Attempt: 2, Partition: "a", Attributes: map[string]string{"n": "1"}}, "id task/a 2 3 map[n:1]", 0},
		{"describe", nil, "-0001 task 1 3 map[]", 0},
		{"hang", nil, "time limit exceeded", 0},
		{"panic", &Job{Attempt: 2}, "panic: boom", 0},
		{"panic", &Job{Attempt: 3}, "panic: boom", 1},
		{"snooze", &Job{Attempt: 3}, "snoozed", 0},
		{"give up", nil, "given up", 1},
		{"NaN", nil, "the result was not stored", 0},
	}
	for _, test := range tests {
		finals = 0
		result, err := task.Perform(t.Context(), worker, test.kind, test.job)
		checkContains(t, fmt.Sprint(result, err), test.want)
		check(t, test.kind+": calls of the hook", finals, test.finals)
	}
	check(t, "calls of the middleware", wrapped, len(tests))
	_, err := echo.Perform(t.Context(), worker, "a", nil)
	checkContains(t, err, "no function for echo")
}

func TestACaptureRefusesMoreJobsThanAServerTakes(t *testing.T) {
	client := must(NewCapture()).Client()
	check(t, "count", len(must(echo.EnqueueMany(t.Context(), client, make([]string, 10_000)))), 10_000)
	_, err := echo.EnqueueMany(t.Context(), client, make([]string, 10_001))
	checkContains(t, err, "at most 10000 jobs")
}

func TestPerformReturnsThePanicOfAMiddleware(t *testing.T) {
	worker := NewWorker(must(NewCapture()).Client())
	worker.Use(func(context.Context, *Job, func(context.Context) error) error { panic("boom") })
	echo.Handle(worker, repeat)
	_, err := echo.Perform(t.Context(), worker, "a", nil)
	checkContains(t, err, "panic: boom")
}
