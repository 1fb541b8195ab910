package disque

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestAWorkerServesEveryPartitionAndNoDeadLetter(t *testing.T) {
	s := newStage(t)
	task := NewTask[string, [2]string]("sync", Partitioned())
	var failures atomic.Int32
	serve(s, task, func(ctx context.Context, kind string) ([2]string, error) {
		if kind == "fail" {
			failures.Add(1)
			return [2]string{}, GiveUp(nil)
		}
		return [2]string{JobFrom(ctx).Queue, JobFrom(ctx).Partition}, nil
	})
	awaitState(s, enqueue(s, task, "fail", Partition("a")), Failed)
	longest := strings.Repeat("k", maxPartitionBytes)
	for key, queue := range map[string]string{
		"a": "sync/a", "a.dead": "sync/a%2Edead", "*": "sync/%2A", "ü/x": "sync/%C3%BC%2Fx", "1% +_-": "sync/1%25%20%2B_-",
		longest: "sync/" + longest,
	} {
		check(t, key, must(enqueue(s, task, "", Partition(key)).Result(s.ctx)), [2]string{queue, key})
	}
	check(t, "no partition", must(enqueue(s, task, "").Result(s.ctx)), [2]string{"sync", ""})
	many := must(task.EnqueueMany(s.ctx, s.client, []string{"", ""}, Partition("b")))
	check(t, "EnqueueMany", must(many[1].Result(s.ctx))[1], "b")
	check(t, "runs of the failed job", failures.Load(), 1)
}

func TestALimitedPartitionHoldsUpNoOther(t *testing.T) {
	s := newStage(t)
	task := NewTask[string, string]("sync", Partitioned())
	s.server.ask("QCONF", "SET", "sync/*", "rate", "1/h")
	s.server.ask("QCONF", "SET", "sync/gold", "rate", "1000/s")
	slow := must(task.EnqueueMany(s.ctx, s.client, []string{"1", "2"}, Partition("acme")))
	fast := must(task.EnqueueMany(s.ctx, s.client, []string{"1", "2"}, Partition("gold")))
	serve(s, task, repeat, Concurrency(1))
	check(t, "results", must(slow[0].Result(s.ctx))+must(fast[1].Result(s.ctx)), "12")
	check(t, "the limited job", must(slow[1].Status(s.ctx)).State, Waiting)
}

func TestPartitionsAndOtherTasksShareOneSlot(t *testing.T) {
	// At one job for each timeout of a fetch, this backlog would outlast the test.
	backlog := make([]string, 2*patience/fetchTimeout)
	partitioned := NewTask[string, string]("sync", Partitioned())
	for _, isBacklogPartitioned := range []bool{true, false} {
		t.Run("", func(t *testing.T) {
			s := newStage(t)
			add := func(isPartitioned bool, data []string) []*Handle[string] {
				if isPartitioned {
					return must(partitioned.EnqueueMany(s.ctx, s.client, data, Partition("a")))
				}
				return must(echo.EnqueueMany(s.ctx, s.client, data))
			}
			add(isBacklogPartitioned, backlog)
			add(!isBacklogPartitioned, []string{"other"})
			order, worker := make(chan string, len(backlog)+1), NewWorker(s.client, Concurrency(1))
			for _, task := range []*Task[string, string]{partitioned, echo} {
				task.Handle(worker, func(_ context.Context, text string) (string, error) { order <- text; return "", nil })
			}
			s.run(worker)
			eventually(t, "all jobs have run", func() bool { return len(order) == cap(order) })
			for range backlog {
				<-order
			}
			check(t, "the last job", <-order, "")
		})
	}
}

func TestTheConcurrencyOfATaskCoversAllItsPartitions(t *testing.T) {
	s := newStage(t)
	task, running := NewTask[int, int32]("sync", Partitioned(), Concurrency(2)), new(atomic.Int32)
	var jobs []*Handle[int32]
	for _, options := range [][]Option{nil, {Partition("a")}, {Partition("b")}} {
		jobs = append(jobs, must(task.EnqueueMany(s.ctx, s.client, make([]int, 20), options...))...)
	}
	serve(s, task, func(context.Context, int) (int32, error) {
		defer running.Add(-1)
		running.Add(1)
		time.Sleep(time.Millisecond)
		return running.Load(), nil
	})
	for _, job := range jobs {
		check(t, "at most two jobs run", must(job.Result(s.ctx)) <= 2, true)
	}
}
