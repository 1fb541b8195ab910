package disque

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

var atOnce = Backoff(time.Millisecond, time.Millisecond)

func failAlways(context.Context, string) (string, error) { return "", errors.New("down") }

func TestATaskGivesItsAttemptsToJobsThatHaveNone(t *testing.T) {
	s := newStage(t)
	many, once := NewTask[string, string]("many", MaxAttempts(72), atOnce), NewTask[string, string]("once", Lease(0))
	backlog := map[int]*Handle[string]{
		72: addPlain(s, many, `""`),
		5:  addPlain(s, many, `""`, "MAXDELIVERIES", 5),
		1:  addPlain(s, once, `""`),
	}
	serve(s, many, failAlways)
	serve(s, once, failAlways)
	for want, job := range backlog {
		check(t, "attempts", awaitState(s, job, Failed).Attempt, want)
	}
	check(t, "another task's job", awaitState(s, enqueue(s, NewTask[string, string]("many"), ""), Failed).Attempt, 72)
}

func TestAJobWithUnlimitedAttemptsOutlastsEveryDefault(t *testing.T) {
	s := newStage(t)
	serve(s, echo, func(ctx context.Context, text string) (string, error) {
		return text, require(JobFrom(ctx).Attempt == 30, "down")
	})
	check(t, "result", must(enqueue(s, echo, "a", MaxAttempts(0), atOnce).Result(s.ctx)), "a")
}

func TestTryAgainLiftsNoDefaultLimit(t *testing.T) {
	s := newStage(t)
	worker := NewWorker(s.client)
	worker.HandleRaw("echo", func(context.Context, *Job) ([]byte, error) { return nil, TryAgain(time.Millisecond, nil) })
	s.run(worker)
	check(t, "attempts", awaitState(s, addPlain(s, echo, "", "DEFAULT", "MAXDELIVERIES", 2), Failed).Attempt, 2)
	check(t, "declarations for a plain queue", s.server.calls("declare")+s.server.calls("cron"), 0)
}

func TestAFailureNeedsNoPermissionToInspect(t *testing.T) {
	t.Parallel()
	node := startCluster(t, 1, "", nil)[0]
	node.ask("ACL", "SETUSER", "consumer", "on", ">pw", "~*", "+@connection", "+@consume")
	s, patient := stageAt(t, node, node.address), NewTask[string, string]("patient", Backoff(time.Hour, time.Hour))
	job := addPlain(s, patient, `""`)
	serve(stageAt(t, node, "consumer:pw@"+node.address), patient, failAlways)
	awaitState(s, job, Retrying)
	check(t, "the task's backoff", node.show(job.ID()).number("next-requeue-within") > 3_000_000, true)
}

func TestATaskGivesItsLeaseAndItsKeepToJobsThatHaveNone(t *testing.T) {
	s := newStage(t)
	started, causes := make(chan string, 3), make(chan error, 3)
	serve(s, NewTask[string, string]("echo", Lease(9*time.Second), Keep(2*time.Hour)), obey(started, causes), Grace(0))
	s.server.awaitBlockedWorker("echo")
	jobs := map[*Handle[string]]int64{
		addPlain(s, echo, `""`): 9, enqueue(s, echo, ""): 9, enqueue(s, echo, "", Lease(5*time.Minute)): 300,
	}
	for range jobs {
		receive(t, started)
	}
	for job, want := range jobs {
		check(t, "lease", s.server.ask("WORKING", job.ID()), any(want))
	}
	checkContains(t, s.server.ask("QCONF", "GET", "echo"), "[keep 2h declared for echo]")
}

func TestAConstantCostCountsForTheJobsOfOtherProducers(t *testing.T) {
	s := newStage(t)
	task := NewTask[string, string]("llm", Cost(1500))
	s.server.ask("QCONF", "SET", "llm", "cost-rate", "1000000/s")
	job := addPlain(s, task, `"a"`)
	serve(s, task, repeat)
	must(job.Result(s.ctx))
	check(t, "cost", must(s.client.Limit(s.ctx, "llm")).Cost, 1500)
}

func TestPartitionsTakeTurnsWithoutAPolicy(t *testing.T) {
	s := newStage(t)
	task, order := NewTask[string, string]("sync", Partitioned()), make(chan string, 21)
	must(task.EnqueueMany(s.ctx, s.client, make([]string, 20), Partition("large")))
	enqueue(s, task, "", Partition("new"))
	serve(s, task, func(ctx context.Context, _ string) (string, error) { order <- JobFrom(ctx).Partition; return "", nil }, Concurrency(1))
	checkContains(t, []string{receive(t, order), receive(t, order)}, "new")
	checkContains(t, s.server.ask("QCONF", "GET", "sync"), "[fair yes declared for sync]")
}

func TestAWorkerThatStartsInAnOutageDeclaresBeforeItFetches(t *testing.T) {
	s := newStage(t)
	task := NewTask[string, string]("echo", MaxAttempts(1))
	job := addPlain(s, task, `""`, "SYNC", "BACKOFF", "1ms..1ms")
	s.server.kill()
	serve(s, task, failAlways)
	s.awaitLog("cannot fetch jobs")
	s.server.start()
	check(t, "attempts", awaitState(s, job, Failed).Attempt, 1)
}

func TestAWorkerDrainsANodeThatIsOutOfMemory(t *testing.T) {
	s := newStage(t)
	task := NewTask[string, string]("echo", MaxAttempts(3))
	enqueue(s, task, "a")
	s.server.ask("CONFIG", "SET", "maxmemory", 1)
	runs := make(chan string, 1)
	serve(s, task, func(_ context.Context, text string) (string, error) { runs <- text; return text, nil })
	check(t, "run", receive(t, runs), "a")
	s.server.ask("CONFIG", "SET", "maxmemory", 0)
	eventually(t, "the task is declared", func() bool {
		return strings.Contains(fmt.Sprint(s.server.ask("QCONF", "GET", "echo")), "[max-deliveries 3 declared for echo]")
	})
}

func TestAJobWhoseLeaseHasEndedIsStillAcknowledged(t *testing.T) {
	s := newStage(t)
	job := enqueue(s, echo, "a")
	serve(s, echo, func(ctx context.Context, text string) (string, error) {
		// Another worker gets the job, and a higher token.
		s.server.ask("ENQUEUE", JobFrom(ctx).ID)
		s.server.ask("GETJOB", "WITHTOKEN", "FROM", "echo")
		return fmt.Sprint("token ", JobFrom(ctx).Token), nil
	}, Concurrency(1))
	check(t, "result", must(job.Result(s.ctx)), "token 1")
}
