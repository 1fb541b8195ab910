package disque

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

var echo = NewTask[string, string]("echo")

func repeat(_ context.Context, text string) (string, error) { return text, nil }

// obey reports its start, waits for the end of its context, and reports the cause.
func obey(started chan<- string, causes chan<- error) func(context.Context, string) (string, error) {
	return func(ctx context.Context, text string) (string, error) {
		started <- text
		<-ctx.Done()
		causes <- context.Cause(ctx)
		return "", ctx.Err()
	}
}

func TestStoppingLetsRunningJobsFinishAndStartsNoOther(t *testing.T) {
	s := newStage(t)
	started, release := make(chan string, 2), make(chan struct{})
	running := enqueue(s, echo, "a")
	stop, ended := serve(s, echo, func(ctx context.Context, text string) (string, error) {
		started <- text
		<-release
		return text, ctx.Err()
	})
	receive(t, started)
	stop()
	late := enqueue(s, echo, "b")
	close(release)
	check(t, "Run", receive(t, ended), nil)
	check(t, "result", must(running.Result(s.ctx)), "a")
	check(t, "the later job", withoutWhy(must(late.Status(s.ctx))), Status{State: Waiting})
}

func TestJobsReturnUncountedAfterTheGracePeriod(t *testing.T) {
	s := newStage(t)
	started, causes := make(chan string, 1), make(chan error, 1)
	job := enqueue(s, echo, "a", MaxAttempts(1))
	stop, ended := serve(s, echo, obey(started, causes), Grace(10*time.Millisecond))
	receive(t, started)
	stop()
	check(t, "cause", receive(t, causes), ErrShutdown)
	check(t, "Run", receive(t, ended), nil)
	serve(s, echo, func(ctx context.Context, _ string) (string, error) { return fmt.Sprint(JobFrom(ctx).Attempt), nil })
	check(t, "attempt", must(job.Result(s.ctx)), "1")
}

func TestAJobThatArrivesAfterTheStopIsReturned(t *testing.T) {
	fetched, release := make(chan struct{}), make(chan struct{})
	s, _ := newProxiedStage(t, func(reply string) bool {
		if strings.Contains(reply, "token") {
			close(fetched)
			<-release
		}
		return true
	})
	job := enqueue(s, echo, "a", MaxAttempts(1))
	stop, ended := serve(s, echo, repeat)
	receive(t, fetched)
	stop()
	close(release)
	check(t, "Run", receive(t, ended), nil)
	check(t, "status", withoutWhy(must(job.Status(s.ctx))), Status{State: Waiting})
}

func TestAnAtMostOnceJobThatArrivesAfterTheStopRuns(t *testing.T) {
	fetched, release := make(chan struct{}), make(chan struct{})
	s, _ := newProxiedStage(t, func(reply string) bool {
		if strings.Contains(reply, "token") {
			close(fetched)
			<-release
		}
		return true
	})
	job := enqueue(s, echo, "a", Lease(0))
	stop, ended := serve(s, echo, repeat)
	receive(t, fetched)
	stop()
	close(release)
	check(t, "Run", receive(t, ended), nil)
	check(t, "state", must(job.Status(s.ctx)).State, Succeeded)
}

func TestEveryWaitEndsWithItsContextInAnOutage(t *testing.T) {
	for name, fault := range map[string]func(*server){"killed": (*server).kill, "frozen": (*server).freeze} {
		t.Run(name, func(t *testing.T) {
			s := newStage(t)
			job := enqueue(s, NewTask[string, string]("other", EnqueueTimeout(0)), "a")
			stop, ended := serve(s, echo, repeat, Grace(time.Hour))
			s.server.awaitBlockedWorker("echo")
			fault(s.server)
			ctx, cancel := context.WithCancel(t.Context())
			calls := []func() error{
				func() error { _, err := echo.Enqueue(ctx, s.client, "b", EnqueueTimeout(0)); return err },
				func() error { _, err := job.Status(ctx); return err },
				func() error { _, err := job.Cancel(ctx); return err },
				func() error { _, err := job.Result(ctx); return err },
				func() error { _, err := s.client.Do(ctx, "PING"); return err },
			}
			failures := make(chan error)
			for _, call := range calls {
				go func() { failures <- call() }()
			}
			s.awaitLog("cannot fetch jobs")
			cancel()
			stop()
			for range calls {
				if err := receive(t, failures); !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("a call has returned %v", err)
				}
			}
			check(t, "Run", receive(t, ended), nil)
		})
	}
}

func TestRunLogsAnUnacknowledgedJobBeforeItReturns(t *testing.T) {
	s := newStage(t)
	started, release := make(chan string, 1), make(chan struct{})
	enqueue(s, echo, "a")
	// The function must return within the grace period, or its job counts as interrupted.
	worker := NewWorker(s.client, Grace(2*time.Second))
	echo.Handle(worker, func(_ context.Context, text string) (string, error) {
		started <- text
		<-release
		return text, nil
	})
	ctx, stop := context.WithCancel(s.ctx)
	logAtExit := make(chan string, 1)
	go func() { logAtExit <- fmt.Sprint(worker.Run(ctx), s.log.String()) }()
	receive(t, started)
	s.server.freeze()
	close(release)
	stop()
	checkContains(t, receive(t, logAtExit), "cannot acknowledge the job")
}

func TestTheCauseSaysWhyAJobMustStop(t *testing.T) {
	s := newStage(t)
	started, causes := make(chan string, 1), make(chan error, 1)
	limited := NewTask[string, string]("limited", TimeLimit(10*time.Millisecond), MaxAttempts(1))
	worker := NewWorker(s.client)
	echo.Handle(worker, obey(started, causes))
	limited.Handle(worker, obey(started, causes))
	s.run(worker)

	job := enqueue(s, limited, "late")
	receive(t, started)
	check(t, "cause", receive(t, causes), ErrTimeLimit)
	checkContains(t, awaitState(s, job, Failed).Error, "time limit exceeded")

	job = enqueue(s, echo, "cancelled")
	receive(t, started)
	check(t, "Cancel", must(job.Cancel(s.ctx)), true)
	check(t, "cause", receive(t, causes), ErrCancelled)
	awaitState(s, job, Cancelled)

	job = enqueue(s, echo, "lost")
	check(t, "the next job", receive(t, started), "lost")
	s.server.ask("DELJOB", job.ID())
	check(t, "cause", receive(t, causes), ErrLeaseLost)
}

func TestALeaseIsLostWhenItEndsInAnOutage(t *testing.T) {
	s := newStage(t)
	started, causes := make(chan string, 1), make(chan error, 1)
	enqueue(s, echo, "a", Lease(2*time.Second))
	serve(s, echo, obey(started, causes), Grace(0))
	eventually(t, "the lease is renewed", func() bool { return s.server.calls("working") > 1 })
	s.server.kill()
	check(t, "cause", receive(t, causes), ErrLeaseLost)
}

func TestATaskOverridesTheTimeLimitOfItsWorker(t *testing.T) {
	s := newStage(t)
	worker := NewWorker(s.client, TimeLimit(time.Hour))
	hasDeadline := func(ctx context.Context, _ any) (bool, error) { _, ok := ctx.Deadline(); return ok, nil }
	usual, exempt := NewTask[any, bool]("usual"), NewTask[any, bool]("exempt", TimeLimit(0))
	usual.Handle(worker, hasDeadline)
	exempt.Handle(worker, hasDeadline)
	s.run(worker)
	check(t, "usual", must(enqueue(s, usual, nil).Result(s.ctx)), true)
	check(t, "exempt", must(enqueue(s, exempt, nil).Result(s.ctx)), false)
}

func TestAStuckJobKeepsItsSlotAndLeaseAndMaySucceedLate(t *testing.T) {
	s := newStage(t)
	release, starts := make(chan struct{}), new(atomic.Int32)
	job := enqueue(s, echo, "a", Lease(3*time.Second))
	serve(s, echo, func(_ context.Context, text string) (string, error) {
		starts.Add(1)
		<-release
		return text, nil
	}, TimeLimit(time.Millisecond), Concurrency(2))
	s.awaitLog("job ignores the end of its context")
	eventually(t, "the first lease has passed", func() bool { return s.server.calls("working") > 4 })
	check(t, "status", must(job.Status(s.ctx)), Status{State: Running, Attempt: 1})
	close(release)
	check(t, "result", must(job.Result(s.ctx)), "a")
	check(t, "starts", starts.Load(), 1)
}

func TestRunEndsWithErrStuck(t *testing.T) {
	for name, slots := range map[string]int{"when all slots are stuck": 2, "after a shutdown": 3} {
		t.Run(name, func(t *testing.T) {
			s := newStage(t)
			release := make(chan struct{})
			jobs := must(echo.EnqueueMany(s.ctx, s.client, []string{"a", "b"}))
			stop, ended := serve(s, echo, func(_ context.Context, text string) (string, error) {
				<-release
				return text, nil
			}, TimeLimit(time.Millisecond), Concurrency(slots), Grace(10*time.Millisecond))
			if slots > len(jobs) {
				s.awaitLog("job ignores")
				stop()
			}
			check(t, "ErrStuck", errors.Is(receive(t, ended), ErrStuck), true)
			renewals := s.server.calls("working")
			eventually(t, "the leases are still renewed", func() bool { return s.server.calls("working") > renewals })
			close(release)
			check(t, "the late result", must(jobs[1].Result(s.ctx)), "b")
		})
	}
}

func TestASecondDeliveryDoesNotRunBesideTheFirst(t *testing.T) {
	s := newStage(t)
	release, starts := make(chan struct{}), new(atomic.Int32)
	job := enqueue(s, echo, "a", Group("g"))
	serve(s, echo, func(_ context.Context, text string) (string, error) {
		starts.Add(1)
		<-release
		return text, nil
	})
	eventually(t, "the job runs", func() bool { return starts.Load() == 1 })
	check(t, "ENQUEUE", s.server.ask("ENQUEUE", job.ID()), any(int64(1)))
	awaitState(s, job, Running)
	s.server.awaitBlockedWorker("echo")
	close(release)
	check(t, "result", must(job.Result(s.ctx)), "a")
	check(t, "starts", starts.Load(), 1)
}

type brokenError struct{ text string }

func (e *brokenError) Error() string { return e.text }

func TestAPanicIsDescribedWithoutTheFieldsOfItsValue(t *testing.T) {
	type request struct{ authorization string }
	type code int
	for want, value := range map[string]any{
		"a value of type *disque.request":   &request{"secret"},
		"a value of type disque.request":    request{"secret"},
		"a value of type map[string]string": map[string]string{"authorization": "secret"},
		"an error":                          &brokenError{"an error"},
		"1s":                                time.Second,
		"404":                               code(404),
		"text":                              "text",
	} {
		line, _, _ := strings.Cut(panicOf(value).Error(), "\n")
		check(t, "first line", line, "panic: "+want)
	}
}

func TestAPanicFailsOnlyItsAttempt(t *testing.T) {
	s := newStage(t)
	worker := NewWorker(s.client, Concurrency(1))
	worker.Use(func(ctx context.Context, job *Job, next func(context.Context) error) error {
		if string(job.Body) == `"middleware"` {
			panic("in the middleware")
		}
		return next(ctx)
	})
	echo.Handle(worker, func(_ context.Context, text string) (string, error) {
		switch text {
		case "panic":
			panic("boom")
		case "exit":
			runtime.Goexit()
		case "nil error":
			return "", (*brokenError)(nil)
		}
		return text, nil
	})
	s.run(worker)
	for data, want := range map[string]string{
		"panic": "panic: boom\n", "exit": "runtime.Goexit was called\n", "middleware": "panic: in the middleware\n", "nil error": "nil pointer",
	} {
		status := awaitState(s, enqueue(s, echo, data, MaxAttempts(2)), Failed)
		check(t, "attempts", status.Attempt, 2)
		checkContains(t, status.Error, want)
		checkContains(t, status.Error, "worker_test.go")
	}
	check(t, "result", must(enqueue(s, echo, "fine").Result(s.ctx)), "fine")
}

func TestErrorsDecideAboutTheRetry(t *testing.T) {
	s := newStage(t)
	runs := new(atomic.Int32)
	serve(s, echo, func(ctx context.Context, text string) (string, error) {
		switch {
		case text == "give up":
			return "", fmt.Errorf("mail: %w", GiveUp(errors.New("no address")))
		case text == "try again":
			return "", fmt.Errorf("mail: %w", TryAgain(time.Hour, nil))
		case text == "fail":
			return "", errors.New("down")
		case runs.Add(1) < 4:
			return "", fmt.Errorf("mail: %w", Snooze(time.Millisecond))
		}
		return fmt.Sprint(JobFrom(ctx).Attempt), nil
	})
	check(t, "GiveUp", awaitState(s, enqueue(s, echo, "give up"), Failed), Status{State: Failed, Attempt: 1, Error: "mail: no address"})
	check(t, "at most once", awaitState(s, enqueue(s, echo, "fail", Lease(0)), Failed), Status{State: Failed, Attempt: 1, Error: "down"})
	again := enqueue(s, echo, "try again")
	check(t, "TryAgain", withoutWhy(awaitState(s, again, Retrying)), Status{State: Retrying, Attempt: 1, Error: "mail: try again"})
	check(t, "its delay", s.server.show(again.ID()).number("next-requeue-within") > 3_000_000, true)
	check(t, "Snooze", must(enqueue(s, echo, "snooze", MaxAttempts(1)).Result(s.ctx)), "1")
}

func TestTheWorkerFetchesOnlyForFreeSlots(t *testing.T) {
	s := newStage(t)
	started, release := make(chan string, 9), make(chan struct{})
	must(echo.EnqueueMany(s.ctx, s.client, make([]string, 9)))
	serve(s, echo, func(_ context.Context, text string) (string, error) {
		started <- text
		<-release
		return text, nil
	}, Concurrency(3))
	defer close(release)
	for count := range 4 {
		if count == 3 {
			release <- struct{}{}
		}
		receive(t, started)
	}
	check(t, "waiting jobs", s.server.ask("QLEN", "echo"), any(int64(5)))
}

func TestPlainQueuesComeFirstAndTasksTakeTurns(t *testing.T) {
	s := newStage(t)
	order, worker := make(chan string, 10), NewWorker(s.client, Concurrency(1))
	// On a loaded machine any job can be long, which would postpone its task's turn.
	worker.settings.longJob = time.Hour
	for _, name := range []string{"a", "idle", "b"} {
		task := NewTask[int, int](name)
		task.Handle(worker, func(context.Context, int) (int, error) { order <- name; return 0, nil })
		if name != "idle" {
			must(task.EnqueueMany(s.ctx, s.client, make([]int, 3)))
		}
	}
	for _, name := range []string{"1", "2"} {
		worker.HandleRaw(name, func(context.Context, *Job) ([]byte, error) { order <- name; return nil, nil })
		must(s.client.Do(s.ctx, "ADDJOBS", name, time.Second, "BODIES", "x", []byte{0xff}))
	}
	s.run(worker)
	got := ""
	for range cap(order) {
		got += receive(t, order)
	}
	check(t, "order", got, "1122ababab")
}

func TestATaskMayBeNamedPattern(t *testing.T) {
	s := newStage(t)
	worker, pattern := NewWorker(s.client), NewTask[string, string]("pattern")
	pattern.Handle(worker, repeat)
	echo.Handle(worker, repeat)
	_, ended := s.run(worker)
	eventually(t, "the worker waits or ends", func() bool {
		return len(ended) > 0 || fieldsOf(s.server.ask("QSTAT", "pattern")).number("blocked") > 0
	})
	if len(ended) > 0 {
		t.Fatal(<-ended)
	}
	check(t, "results", must(enqueue(s, echo, "a").Result(s.ctx))+must(enqueue(s, pattern, "b").Result(s.ctx)), "ab")
}

func TestALimitedTaskDoesNotWaitForTheFetchOfAnIdleOne(t *testing.T) {
	s := newStage(t)
	single, running := NewTask[int, int32]("single", Concurrency(1)), new(atomic.Int32)
	jobs := must(single.EnqueueMany(s.ctx, s.client, make([]int, 4*int(patience/fetchTimeout))))
	worker := NewWorker(s.client)
	echo.Handle(worker, repeat)
	single.Handle(worker, func(context.Context, int) (int32, error) {
		defer running.Add(-1)
		running.Add(1)
		time.Sleep(time.Millisecond)
		return running.Load(), nil
	})
	s.run(worker)
	for _, job := range jobs {
		check(t, "running jobs", must(job.Result(s.ctx)), 1)
	}
}

func TestNoKindOfCommandWaitsForTheConnectionsOfAnother(t *testing.T) {
	s := newStage(t)
	release := make(chan struct{})
	job := enqueue(s, echo, "a")
	for _, lane := range []lane{s.client.producers, s.client.loneWaits} {
		for range cap(lane) {
			lane.enter(s.ctx)
		}
	}
	serve(s, echo, func(_ context.Context, text string) (string, error) { <-release; return text, nil })
	s.server.awaitBlockedWorker("echo")
	eventually(t, "the lease is renewed", func() bool { return s.server.calls("working") > 0 })
	close(release)
	eventually(t, "the job is acknowledged", func() bool { return s.server.show(job.ID()).has("ended") })
}

func TestAFunctionSeesItsJobAndTheValuesOfRun(t *testing.T) {
	s := newStage(t)
	type key struct{}
	s.ctx = context.WithValue(s.ctx, key{}, "value")
	release := make(chan struct{})
	job := enqueue(s, echo, "a", Attribute("priority", "high"))
	serve(s, echo, func(ctx context.Context, _ string) (string, error) {
		job := JobFrom(ctx)
		job.Progress("1 of 2")
		job.Progress(strings.Repeat("✓", 400))
		<-release
		return fmt.Sprintln(urlSafe.Replace(job.ID), job.Queue, job.Attempt, job.Token, job.Attributes, ctx.Value(key{})), nil
	})
	eventually(t, "the progress shows", func() bool { return must(job.Status(s.ctx)).Progress == strings.Repeat("✓", 341) })
	close(release)
	check(t, "job", must(job.Result(s.ctx)), job.ID()+" echo 1 1 map[priority:high] value\n")
	JobFrom(s.ctx).Progress("outside a worker")
}

func TestMiddlewaresWrapJobsInOrderAndSeePanics(t *testing.T) {
	s := newStage(t)
	var seen []string
	worker := NewWorker(s.client)
	for _, name := range []string{"outer", "inner"} {
		worker.Use(func(ctx context.Context, _ *Job, next func(context.Context) error) error {
			seen = append(seen, name)
			return fmt.Errorf("%s: %w", name, next(ctx))
		})
	}
	echo.Handle(worker, func(context.Context, string) (string, error) { panic("boom") })
	stop, ended := s.run(worker)
	checkContains(t, awaitState(s, enqueue(s, echo, "a", MaxAttempts(1)), Failed).Error, "outer: inner: panic: boom")
	stop()
	receive(t, ended)
	check(t, "order", slices.Equal(seen, []string{"outer", "inner"}), true)
}

func TestALeaseIsRenewedBeyondHalfOfTheTTL(t *testing.T) {
	s := newStage(t)
	job := enqueue(s, echo, "a", TTL(16*time.Second))
	eventually(t, "half of the TTL has passed", func() bool { return s.server.show(job.ID()).number("ttl") < 7 })
	serve(s, echo, func(ctx context.Context, _ string) (string, error) {
		JobFrom(ctx).Progress("renewed")
		<-ctx.Done()
		return "", nil
	}, Grace(0))
	eventually(t, "a renewal succeeds", func() bool { return must(job.Status(s.ctx)).Progress == "renewed" })
	check(t, "renewals, of which the first is refused", s.server.calls("working") > 1, true)
}
