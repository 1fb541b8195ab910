package disque

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

const runsAlone = "job runs alone"

var eager = NewTask[string, string]("eager", Backoff(time.Millisecond, time.Millisecond))

// expireLeases lets the leases of all jobs in a queue expire so many times, as crashes of their worker would.
func (s *stage) expireLeases(queue string, times int) {
	count := s.server.ask("QLEN", queue)
	for range times {
		s.server.ask("GETJOB", "COUNT", count, "LEASE", "1ms", "FROM", queue)
		eventually(s.T, "the leases expire", func() bool { return s.server.ask("QLEN", queue) == count })
	}
}

// company records which jobs have run beside another.
type company struct {
	mutex sync.Mutex
	// running says for each running job whether it has had company.
	running map[string]bool
}

// run takes a moment, and returns "alone" unless another job has run meanwhile.
func (c *company) run(ctx context.Context, _ string) (string, error) {
	id := JobFrom(ctx).ID
	c.mutex.Lock()
	c.running[id] = false
	for other := range c.running {
		c.running[other] = c.running[other] || len(c.running) > 1
	}
	c.mutex.Unlock()
	time.Sleep(100 * time.Millisecond)
	c.mutex.Lock()
	defer c.mutex.Unlock()
	defer delete(c.running, id)
	return fmt.Sprint(map[bool]string{false: "alone", true: "in company"}[c.running[id]], " in attempt ", JobFrom(ctx).Attempt), nil
}

func newCompany() *company { return &company{running: map[string]bool{}} }

func TestASuspectRunsAlone(t *testing.T) {
	for name, test := range map[string]struct {
		crashes         int
		job, policy     []any
		options         []Option
		isServedAsPlain bool
	}{
		"after two expired leases":              {crashes: 2},
		"in a plain queue":                      {crashes: 2, isServedAsPlain: true},
		"in the last attempt of the job":        {crashes: 1, job: []any{"MAXDELIVERIES", 2}},
		"in the last attempt of the policy":     {crashes: 1, policy: []any{"max-deliveries", 2}},
		"in the last attempt of the task":       {crashes: 1, options: []Option{MaxAttempts(2)}},
		"in the last attempt after two crashes": {crashes: 2, job: []any{"MAXDELIVERIES", 3}},
	} {
		t.Run(name, func(t *testing.T) {
			s, company, task := newStage(t), newCompany(), NewTask[string, string]("q", test.options...)
			if test.policy != nil {
				s.server.ask("QCONF", append([]any{"SET", "q"}, test.policy...)...)
			}
			var suspects []*Handle[string]
			for range 3 {
				id := s.server.ask("ADDJOB", append([]any{"q", `""`, 0, "KEEP", 600}, test.job...)...)
				suspects = append(suspects, task.Find(s.client, text(id)))
			}
			s.expireLeases("q", test.crashes)
			fresh, worker := enqueue(s, task, ""), NewWorker(s.client)
			if test.isServedAsPlain {
				worker.HandleRaw("q", func(ctx context.Context, _ *Job) ([]byte, error) { return encodeResult(must(company.run(ctx, ""))) })
			} else {
				task.Handle(worker, company.run)
			}
			s.run(worker)
			for _, suspect := range suspects {
				check(t, "a suspect", must(suspect.Result(s.ctx)), fmt.Sprint("alone in attempt ", test.crashes+1))
			}
			check(t, "the fresh job", must(fresh.Result(s.ctx)), "alone in attempt 1")
		})
	}
}

func TestOtherRetriesRunSideBySide(t *testing.T) {
	fail := func(s *stage) {
		for _, row := range list(s.server.ask("GETJOB", "COUNT", 2, "FROM", "eager")) {
			s.server.ask("NACK", item(row, 1))
		}
		eventually(s.T, "the backoff ends", func() bool { return s.server.ask("QLEN", "eager") == int64(2) })
	}
	crash := func(s *stage) { s.expireLeases("eager", 1) }
	forbidShow := func(s *stage) { s.server.ask("ACL", "SETUSER", "default", "-show") }
	for name, history := range map[string][]func(*stage){
		"after one expired lease":              {crash},
		"in the last attempt after errors":     {fail, fail, fail, fail},
		"after an error that follows crashes":  {crash, crash, fail},
		"after an error between two crashes":   {crash, fail, crash},
		"if the user may not inspect the jobs": {crash, crash, forbidShow},
	} {
		t.Run(name, func(t *testing.T) {
			s, started, release := newStage(t), make(chan string, 2), make(chan struct{})
			defer close(release)
			must(eager.EnqueueMany(s.ctx, s.client, []string{"a", "b"}))
			for _, step := range history {
				step(s)
			}
			serve(s, eager, hold(started, release))
			receive(t, started)
			receive(t, started)
			check(t, "isolated", strings.Contains(s.log.String(), runsAlone), false)
		})
	}
}

// hold reports its start, and waits for the release.
func hold(started chan<- string, release <-chan struct{}) func(context.Context, string) (string, error) {
	return func(ctx context.Context, text string) (string, error) {
		started <- text
		<-release
		return fmt.Sprint("attempt ", JobFrom(ctx).Attempt), ctx.Err()
	}
}

func TestASuspectThatWaits(t *testing.T) {
	type scene struct {
		*stage
		suspect *Handle[string]
		started chan string
		release func()
		stop    func()
		ended   <-chan error
	}
	// begin returns while a suspect waits for a job that runs until the release.
	begin := func(t *testing.T, options ...Option) scene {
		s, started, release := newStage(t), make(chan string, 9), make(chan struct{})
		task := NewTask[string, string]("q", options...)
		suspect := enqueue(s, task, "suspect")
		s.expireLeases("q", 2)
		enqueue(s, echo, "neighbour")
		worker := NewWorker(s.client)
		echo.Handle(worker, hold(started, release))
		task.Handle(worker, func(ctx context.Context, text string) (string, error) {
			started <- text
			return fmt.Sprint(len(list(s.server.show(JobFrom(ctx).ID)["history"])), " expired leases"), ctx.Err()
		})
		stop, ended := s.run(worker)
		releaseOnce := sync.OnceFunc(func() { close(release) })
		t.Cleanup(releaseOnce)
		check(t, "the first job", receive(t, started), "neighbour")
		s.awaitLog(runsAlone)
		return scene{s, suspect, started, releaseOnce, stop, ended}
	}

	t.Run("keeps its lease and its time limit, and outlasts a long job", func(t *testing.T) {
		s := begin(t, Lease(4*time.Second), TimeLimit(4*time.Second))
		check(t, "result", must(s.suspect.Result(s.ctx)), "2 expired leases")
	})
	t.Run("is returned at a shutdown", func(t *testing.T) {
		s := begin(t)
		s.stop()
		eventually(t, "the suspect is queued", func() bool { return s.server.ask("QLEN", "q") == int64(1) })
		s.release()
		check(t, "Run", receive(t, s.ended), nil)
		check(t, "further starts", len(s.started), 0)
		check(t, "attempt", jobOf(list(item(s.server.ask("GETJOB", "WITHATTEMPT", "FROM", "q"), 0))).Attempt, 3)
	})
	t.Run("can be cancelled", func(t *testing.T) {
		s := begin(t)
		check(t, "Cancel", must(s.suspect.Cancel(s.ctx)), true)
		enqueue(s.stage, echo, "later")
		check(t, "the next job", receive(t, s.started), "later")
		s.stop()
		s.release()
		receive(t, s.ended)
		check(t, "further starts", len(s.started), 0)
	})
}

func TestSuspectsAndAContinuingLoadBothProceed(t *testing.T) {
	s, company, runs := newStage(t), newCompany(), new(atomic.Int32)
	suspects := must(eager.EnqueueMany(s.ctx, s.client, make([]string, 3)))
	s.expireLeases("eager", 2)
	must(echo.EnqueueMany(s.ctx, s.client, make([]string, 20)))
	worker := NewWorker(s.client, Concurrency(4))
	eager.Handle(worker, company.run)
	echo.Handle(worker, func(ctx context.Context, _ string) (string, error) {
		runs.Add(1)
		_, err := echo.Enqueue(ctx, s.client, "")
		return must(company.run(ctx, "")), err
	})
	s.run(worker)
	for _, suspect := range suspects {
		check(t, "a suspect", must(suspect.Result(s.ctx)), "alone in attempt 3")
	}
	before := runs.Load()
	eventually(t, "the load goes on", func() bool { return runs.Load() > before+4 })
}

func TestALongSuspect(t *testing.T) {
	begin := func(t *testing.T, attempts int) (s *stage, started chan string, release func()) {
		s, started, released := newStage(t), make(chan string, 3), make(chan struct{})
		must(eager.EnqueueMany(s.ctx, s.client, []string{"suspect", "suspect"}, MaxAttempts(attempts)))
		s.expireLeases("eager", 2)
		serve(s, eager, hold(started, released))
		release = sync.OnceFunc(func() { close(released) })
		t.Cleanup(release)
		receive(t, started)
		enqueue(s, eager, "fresh")
		check(t, "the second job", receive(t, started), "fresh")
		return s, started, release
	}

	t.Run("is joined by new jobs, and then by the next suspect", func(t *testing.T) {
		_, started, _ := begin(t, 4)
		check(t, "the third job", receive(t, started), "suspect")
	})
	t.Run("is joined by no suspect in its last attempt", func(t *testing.T) {
		s, started, release := begin(t, 3)
		// Each snooze takes a second, so these outlast the head start.
		snoozes := s.server.calls("nack") + int((headStart-pauseLimit)/suspectSnooze) + 2
		eventually(t, "the other is snoozed on", func() bool { return len(started) > 0 || s.server.calls("nack") > snoozes })
		check(t, "further starts", len(started), 0)
		release()
		check(t, "the third job", receive(t, started), "suspect")
	})
}
