package disque

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"
)

func TestTheHookRunsOnlyAfterTheFinalFailure(t *testing.T) {
	s := newStage(t)
	down, calls := errors.New("down"), make(chan string, 9)
	task := NewTask[string, string]("task", MaxAttempts(2), Backoff(time.Millisecond, time.Millisecond))
	worker := NewWorker(s.client, Concurrency(1))
	task.Handle(worker, func(ctx context.Context, kind string) (string, error) {
		switch {
		case kind == "recovers" && JobFrom(ctx).Attempt == 2:
			return kind, nil
		case kind == "gives up":
			return "", GiveUp(down)
		}
		return "", down
	})
	task.OnFinalFailure(worker, func(ctx context.Context, kind string, failure error) error {
		job := JobFrom(ctx)
		calls <- fmt.Sprintln(kind, job.Attempt, must(job.MaxAttempts(ctx)), errors.Is(failure, down), ctx.Err())
		switch kind {
		case "panics":
			panic("in the hook")
		case "exits":
			runtime.Goexit()
		}
		return errors.New("the hook's error")
	})
	s.run(worker)

	check(t, "result", must(enqueue(s, task, "recovers").Result(s.ctx)), "recovers")
	awaitState(s, task.Find(s.client, text(s.server.ask("ADDJOB", "task", "7", 0, "KEEP", 60))), Failed)
	for kind, attempt := range map[string]int{"fails": 2, "gives up": 1, "panics": 2, "exits": 2} {
		enqueue(s, task, kind)
		check(t, "the hook", receive(t, calls), fmt.Sprintln(kind, attempt, 2, true, nil))
	}
	for _, logged := range []string{"the hook's error", "panic: in the hook", "runtime.Goexit"} {
		s.awaitLog(logged)
	}
	check(t, "further calls", len(calls), 0)
}

func TestAHookThatHangsDoesNotHoldUpAShutdown(t *testing.T) {
	s := newStage(t)
	started, release := make(chan struct{}), make(chan struct{})
	defer close(release)
	worker := NewWorker(s.client, Grace(0))
	echo.Handle(worker, func(context.Context, string) (string, error) { return "", GiveUp(nil) })
	echo.OnFinalFailure(worker, func(context.Context, string, error) error {
		close(started)
		<-release
		return nil
	})
	enqueue(s, echo, "a")
	stop, ended := s.run(worker)
	receive(t, started)
	stop()
	check(t, "Run", receive(t, ended), nil)
	checkContains(t, s.log.String(), "it has not returned in time")
}

func TestAJobKnowsItsMaximumOfAttempts(t *testing.T) {
	s := newStage(t)
	s.server.ask("QCONF", "SET", "ruled", "max-deliveries", 7)
	usual, ruled, three := NewTask[int, int]("usual"), NewTask[int, int]("ruled"), NewTask[int, int]("three", MaxAttempts(3))
	worker := NewWorker(s.client)
	for _, task := range []*Task[int, int]{usual, ruled, three} {
		task.Handle(worker, func(ctx context.Context, _ int) (int, error) { return JobFrom(ctx).MaxAttempts(ctx) })
	}
	s.server.ask("QCONF", "SET", "plain-ruled", "max-deliveries", 6)
	for _, name := range []string{"plain", "plain-ruled"} {
		worker.HandleRaw(name, func(ctx context.Context, job *Job) ([]byte, error) {
			return encodeResult(must(job.MaxAttempts(ctx)), 0)
		})
	}
	s.run(worker)
	for want, job := range map[int]*Handle[int]{
		4:  addPlain(s, NewTask[int, int]("plain"), "0", "DEFAULT", "MAXDELIVERIES", 4),
		5:  addPlain(s, NewTask[int, int]("plain-ruled"), "0", "MAXDELIVERIES", 5),
		6:  addPlain(s, NewTask[int, int]("plain-ruled"), "0"),
		14: enqueue(s, usual, 0),
		7:  enqueue(s, ruled, 0),
		9:  enqueue(s, three, 0, MaxAttempts(9)),
		0:  enqueue(s, three, 0, MaxAttempts(0)),
		1:  enqueue(s, three, 0, Lease(0)),
		3:  three.Find(s.client, text(s.server.ask("ADDJOB", "three", "0", 0, "KEEP", 60))),
	} {
		check(t, "attempts", must(job.Result(s.ctx)), want)
	}
	check(t, "outside a worker", must(JobFrom(s.ctx).MaxAttempts(s.ctx)), 0)
}
