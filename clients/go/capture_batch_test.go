package disque

import (
	"context"
	"errors"
	"fmt"
	"testing"
)

// An importer splits documents into pages, at a server or in a capture.
type importer struct {
	*testing.T
	client *Client
	// run ends the jobs of a task that do not wait for members.
	run func(queue string)
}

var (
	document = NewTask[[]string, int]("document")
	merge    = NewTask[string, string]("merge")
)

func (i *importer) handle(worker *Worker, queue string) {
	switch queue {
	case "document":
		document.Handle(worker, func(ctx context.Context, texts []string) (int, error) {
			pages := must(size.EnqueueMany(ctx, i.client, texts))
			return len(pages), merge.EnqueueNext(ctx, "merged", After(pages...))
		})
	case "size":
		size.Handle(worker, func(_ context.Context, text string) (int, error) {
			if text == "bad" {
				return 0, GiveUp(errors.New("unreadable"))
			}
			return len(text), nil
		})
	case "merge":
		merge.Handle(worker, summarize)
	}
}

func importerAtServer(t *testing.T) *importer {
	s := newStage(t)
	i := &importer{T: t, client: s.client}
	i.run = func(queue string) {
		eventually(t, queue+" has jobs", func() bool { return s.server.ask("QLEN", queue) != int64(0) })
		worker := NewWorker(s.client)
		i.handle(worker, queue)
		stop, ended := s.run(worker)
		eventually(t, queue+" is done", func() bool {
			return len(list(item(s.server.ask("JSCAN", "BUSYLOOP", "QUEUE", queue, "STATE", "queued", "STATE", "working"), 1))) == 0
		})
		stop()
		check(t, "Run", receive(t, ended), nil)
	}
	return i
}

func performAll[D, R any](t *testing.T, task *Task[D, R], capture *Capture, worker *Worker) {
	for _, job := range must(task.Captured(capture)) {
		if must(task.Find(capture.Client(), job.ID).Status(t.Context())).State == Waiting {
			task.Perform(t.Context(), worker, job.Data, &Job{ID: job.ID})
		}
	}
}

func importerInCapture(t *testing.T) *importer {
	capture := must(NewCapture())
	i := &importer{T: t, client: capture.Client()}
	i.run = func(queue string) {
		worker := NewWorker(i.client)
		i.handle(worker, queue)
		performAll(t, document, capture, worker)
		performAll(t, size, capture, worker)
		performAll(t, merge, capture, worker)
	}
	return i
}

func (i *importer) start(documents ...[]string) *Handle[string] {
	members := must(document.EnqueueMany(i.Context(), i.client, documents))
	return must(summary.Enqueue(i.Context(), i.client, "report", After(members...)))
}

func (i *importer) expect(callback *Handle[string], state State, members, descendants Counts) {
	i.Helper()
	eventually(i.T, fmt.Sprintf("the batch is %s with %+v and %+v", state, members, descendants), func() bool {
		status := must(callback.Status(i.Context()))
		return status.State == state && *status.Batch == Batch{Counts: members, Descendants: descendants}
	})
}

func TestACaptureTreatsBatchesAsAServerDoes(t *testing.T) {
	stories := map[string]func(*importer){
		"success": func(i *importer) {
			report := i.start([]string{"a", "bb"}, []string{"ccc"})
			i.expect(report, Delayed, Counts{Unfinished: 2}, Counts{Unfinished: 2})
			i.run("document")
			i.expect(report, Delayed, Counts{Unfinished: 2}, Counts{Unfinished: 5})
			i.run("size")
			i.expect(report, Delayed, Counts{Unfinished: 2}, Counts{Unfinished: 2, Succeeded: 3})
			i.run("merge")
			i.expect(report, Waiting, Counts{Succeeded: 2}, Counts{Succeeded: 5})
			var results []any
			for member := range report.MembersIn(i.Context(), Succeeded) {
				results = append(results, must(document.Find(i.client, member.ID).Result(i.Context())), member.Queue,
					must(merge.Find(i.client, member.LatestID).Result(i.Context())))
			}
			check(i.T, "results", fmt.Sprint(results), "[2 merge merged 1 2 1 merge merged 3]")
		},
		"failure": func(i *importer) {
			report := i.start([]string{"a", "bad"})
			i.run("document")
			i.run("size")
			i.expect(report, Failed, Counts{Failed: 1}, Counts{Succeeded: 1, Failed: 2})
			check(i.T, "Cancel", must(report.Cancel(i.Context())), false)
		},
		"cancellation": func(i *importer) {
			report := i.start([]string{"a", "bb"})
			i.run("document")
			check(i.T, "CancelBatch", must(report.CancelBatch(i.Context())), true)
			i.expect(report, Cancelled, Counts{Cancelled: 1}, Counts{Cancelled: 3})
		},
	}
	for name, story := range stories {
		t.Run(name+" at a server", func(t *testing.T) { story(importerAtServer(t)) })
		t.Run(name+" in a capture", func(t *testing.T) { story(importerInCapture(t)) })
	}
}

func TestPerformHoldsACallbackAndGivesItUpAsAWorkerWould(t *testing.T) {
	ctx, capture := t.Context(), must(NewCapture())
	worker, hooks := NewWorker(capture.Client()), 0
	summary.Handle(worker, summarize)
	summary.OnFinalFailure(worker, func(context.Context, string, error) error { hooks++; return nil })
	member := must(size.Enqueue(ctx, capture.Client(), "a"))
	strict := must(summary.Enqueue(ctx, capture.Client(), "strict", After(member)))
	lenient := must(summary.Enqueue(ctx, capture.Client(), "lenient", After(member), AlsoAfterFailures()))
	check(t, "members", fmt.Sprint(must(summary.Captured(capture))[0].Members), "["+member.ID()+"]")

	_, err := summary.Perform(ctx, worker, "strict", &Job{ID: strict.ID()})
	checkContains(t, err, "has unfinished members")
	must(member.Cancel(ctx))
	_, err = summary.Perform(ctx, worker, "strict", &Job{ID: strict.ID()})
	checkContains(t, fmt.Sprint(err, hooks), "has not succeeded: cancelled. A callback that must run anyway needs AlsoAfterFailures 1")
	check(t, "after failures", must(summary.Perform(ctx, worker, "lenient", &Job{ID: lenient.ID()})), "lenient cancelled")
}

func TestASuccessorThatClosesACycleIsRefused(t *testing.T) {
	s, capture := newStage(t), must(NewCapture())
	for _, client := range []*Client{s.client, capture.Client()} {
		member := must(echo.Enqueue(s.ctx, client, "a", MaxAttempts(1)))
		callback := must(summary.Enqueue(s.ctx, client, "outer", After(member)))
		worker := NewWorker(client)
		echo.Handle(worker, func(ctx context.Context, text string) (string, error) {
			return text, merge.EnqueueNext(ctx, text, After(callback))
		})
		if client == s.client {
			s.run(worker)
		} else {
			echo.Perform(s.ctx, worker, "a", &Job{ID: member.ID(), Attempt: defaultAttempts})
		}
		checkContains(t, awaitState(s, member, Failed).Error, "the successor was refused")
	}
}

func TestACaptureCancelsThePartsOfACancelledMember(t *testing.T) {
	i := importerInCapture(t)
	report, worker := i.start([]string{"a"}), NewWorker(i.client)
	must(report.CancelBatch(t.Context()))
	i.handle(worker, "document")
	for member := range report.Members(t.Context()) {
		must(document.Perform(t.Context(), worker, []string{"a"}, &Job{ID: member.ID}))
	}
	check(t, "the part", must(size.Captured(i.client.capture))[0].IsCancelled, true)
	check(t, "successors", len(must(merge.Captured(i.client.capture))), 0)
}
