package disque

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"
)

func (w *waits) count() int {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	return len(w.jobs)
}

func TestManyWaitsShareAFewConnections(t *testing.T) {
	s := newStage(t)
	data := make([]string, 1000)
	for index := range data {
		data[index] = fmt.Sprint(index)
	}
	var calls sync.WaitGroup
	for index, job := range must(echo.EnqueueMany(s.ctx, s.client, data)) {
		for range 1 + index%2 {
			calls.Go(func() { check(t, "result", must(job.Result(s.ctx)), data[index]) })
		}
	}
	eventually(t, "the calls wait", func() bool { return s.client.waits.count() == len(data) })
	eventually(t, "one command names all jobs", func() bool {
		return strings.Contains(text(s.server.ask("INFO", "clients")), "blocked_clients:1\r")
	})
	check(t, "few connections", s.connections() <= waitLevels+maxFirstChecks+1, true)

	finished := enqueue(s, echo, "finished")
	s.server.ask("ACKJOB", finished.ID(), "RESULT", `"at once"`)
	check(t, "a finished job", must(finished.Result(s.ctx)), "at once")

	serve(s, echo, repeat)
	calls.Wait()
	check(t, "jobs left", s.client.waits.count(), 0)
}

func TestACallerThatGivesUpLeavesTheOthersWaiting(t *testing.T) {
	s := newStage(t)
	job, results := enqueue(s, echo, "a"), make(chan string, 1)
	go func() { results <- must(job.Result(s.ctx)) }()
	eventually(t, "the call waits", func() bool { return s.client.waits.count() == 1 })
	for _, handle := range []*Handle[string]{job, enqueue(s, echo, "b")} {
		ctx, cancel := context.WithTimeout(s.ctx, 10*time.Millisecond)
		defer cancel()
		_, err := handle.Result(ctx)
		check(t, fmt.Sprint(err), errors.Is(err, context.DeadlineExceeded), true)
	}
	check(t, "jobs left", s.client.waits.count(), 1)
	serve(s, echo, repeat)
	check(t, "result", receive(t, results), "a")
}

func TestAnUnknownJobIsFoundOutWhileOthersKeepEnding(t *testing.T) {
	t.Parallel()
	master, _ := splitMaster(startCluster(t, 3, "", nil))
	s := stageAt(t, master, master.address)
	jobs := must(echo.EnqueueMany(s.ctx, s.client, make([]string, 2*patience/(100*time.Millisecond))))
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	for _, job := range jobs {
		calls.Go(func() { job.Result(ctx) })
	}
	eventually(t, "the calls wait", func() bool { return s.client.waits.count() == len(jobs) })
	// The job joins as if it had arrived while all levels were taken, so that it gets none of its own.
	unknown := &wait{id: "D-00000000-000000000000000000000000-0001", began: time.Now(), callers: 1, done: make(chan struct{})}
	s.client.waits.mutex.Lock()
	s.client.waits.jobs[unknown.id] = unknown
	s.client.waits.mutex.Unlock()
	calls.Go(func() {
		for index := 0; sleep(ctx, 100*time.Millisecond); index++ {
			master.ask("ACKJOB", jobs[index].ID(), "RESULT", `""`)
		}
	})
	receive(t, unknown.done)
	check(t, "status", item(unknown.row, 1), any("unknown"))
}

func TestCallersWaitAloneIfTheSharedCommandIsRefused(t *testing.T) {
	s := newStage(t)
	jobs := must(echo.EnqueueMany(s.ctx, s.client, make([]string, 300)))
	large := strings.Repeat("x", maxResultBytes-2)
	var named []any
	for _, job := range jobs {
		s.server.ask("ACKJOB", job.ID(), "RESULT", `"`+large+`"`)
		named = append(named, job.ID())
	}
	s.server.ask("CONFIG", "SET", "maxmemory-clients", "16mb")
	_, err := s.server.try("WAITJOB", named...)
	check(t, fmt.Sprint("one command for all: ", err), isReply(err), true)
	// No level or existence check starts until all calls have joined.
	waits := s.client.waits
	waits.busy, waits.isCheckPlanned = 1<<waitLevels-1, true
	var calls sync.WaitGroup
	for _, job := range jobs {
		calls.Go(func() { check(t, "length", len(must(job.Result(s.ctx))), len(large)) })
	}
	eventually(t, "the calls wait", func() bool { return waits.count() == len(jobs) })
	waits.closeLevel(1<<waitLevels-1, nil)
	calls.Wait()
}

func TestCloseEndsAWait(t *testing.T) {
	s := newStage(t)
	job, failures := enqueue(s, echo, "a"), make(chan error, 1)
	go func() { _, err := job.Result(s.ctx); failures <- err }()
	eventually(t, "the call waits", func() bool { return s.server.calls("waitjob") > 0 })
	s.client.Close()
	check(t, "ErrClosed", errors.Is(receive(t, failures), ErrClosed), true)
}

func TestAnUnknownJobIsFoundOutBeforeAnyLevelEnds(t *testing.T) {
	t.Parallel()
	master, _ := splitMaster(startCluster(t, 3, "", nil))
	s := stageAt(t, master, master.address)
	open := enqueue(s, echo, "a", EnqueueTimeout(patience))
	s.client.waits.busy = 1<<waitLevels - 1
	// On a busy machine, the cluster may need longer than one command lasts.
	eventually(t, "the job is unknown", func() bool {
		var neighbour sync.WaitGroup
		defer neighbour.Wait()
		ctx, cancel := context.WithTimeout(s.ctx, 2*waitTimeout)
		defer cancel()
		neighbour.Go(func() {
			_, err := open.Result(ctx)
			check(t, fmt.Sprint("the open job: ", err), errors.Is(err, ctx.Err()), true)
		})
		_, err := echo.Find(s.client, "D-00000000-000000000000000000000000-0001").Result(ctx)
		return errors.Is(err, ErrResultExpired)
	})
}
