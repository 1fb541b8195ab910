package disque

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

var (
	size    = NewTask[string, int]("size", Partitioned())
	summary = NewTask[string, string]("summary")
)

// summarize returns its title, and the result or the state of each member.
func summarize(ctx context.Context, title string) (string, error) {
	for _, member := range size.Members(ctx) {
		result, err := member.Result(ctx)
		if failure, hasFailed := errors.AsType[*FailedError](err); hasFailed {
			title += " " + string(failure.State)
		} else if err != nil {
			return "", err
		} else {
			title += fmt.Sprint(" ", result)
		}
	}
	for _, member := range echo.Members(ctx) {
		title += " " + must(member.Result(ctx))
	}
	return title, nil
}

// finish fetches the next job of a queue, and ends it with this command.
func (s *stage) finish(queue, command string, options ...any) any {
	id := item(item(s.server.ask("GETJOB", "FROM", queue), 0), 1)
	return s.server.ask(command, append([]any{id}, options...)...)
}

func (s *stage) redrive(queue string) {
	eventually(s.T, "there is a dead letter", func() bool { return s.server.ask("ENQUEUE", "IN", queue, "STATE", "dead") != int64(0) })
}

func TestACallbackRunsOnceWithTheTypedResultsOfItsMembers(t *testing.T) {
	s := newStage(t)
	sizes := append(must(size.EnqueueMany(s.ctx, s.client, []string{"a", "bb"})), enqueue(s, size, "ccc", Partition("x")))
	text := echo.Find(s.client, enqueue(s, echo, "d").ID())
	callback := enqueue(s, summary, "all", After(sizes...), After(text), After(sizes[0]), Group("g"), Attribute("a", "b"))
	check(t, "batch", *awaitState(s, callback, Delayed).Batch, Batch{Counts: Counts{Unfinished: 4}, Descendants: Counts{Unfinished: 4}})

	worker := NewWorker(s.client)
	size.Handle(worker, func(_ context.Context, text string) (int, error) { return len(text), nil })
	echo.Handle(worker, repeat)
	summary.Handle(worker, summarize)
	s.run(worker)
	check(t, "result", must(callback.Result(s.ctx)), "all 1 2 3 1 d")
	check(t, "final counts", must(callback.Status(s.ctx)).Batch.Counts, Counts{Succeeded: 4})
	check(t, "snoozes", s.server.calls("nack"), 0)
	check(t, "the batch of another job", must(text.Status(s.ctx)).Batch, nil)
	check(t, "an empty batch", must(enqueue(s, summary, "none", After(sizes[:0]...)).Result(s.ctx)), "none")
}

func TestACallbackWithAFailedMemberGetsItsHookAndResumesAfterARedrive(t *testing.T) {
	s, failures := newStage(t), make(chan string, 2)
	worker := NewWorker(s.client)
	worker.Use(func(ctx context.Context, _ *Job, next func(context.Context) error) error { next(ctx); return nil })
	summary.Handle(worker, summarize)
	summary.OnFinalFailure(worker, func(ctx context.Context, title string, failure error) error {
		failures <- fmt.Sprint(title, " ", len(size.Members(ctx)), " ", failure)
		return nil
	})
	s.run(worker)
	s.server.awaitBlockedWorker("summary")
	member := enqueue(s, size, "a")
	strict, lenient := enqueue(s, summary, "strict", After(member)), enqueue(s, summary, "lenient", After(member), AlsoAfterFailures())
	s.finish("size", "NACK", "DEAD")

	check(t, "after failures", must(lenient.Result(s.ctx)), "lenient failed")
	status := awaitState(s, strict, Failed)
	checkContains(t, urlSafe.Replace(status.Error), member.ID())
	check(t, "the hook", receive(t, failures), "strict 1 "+status.Error)
	check(t, "counts", status.Batch.Counts, Counts{Failed: 1})

	s.redrive("summary")
	s.redrive("size")
	s.finish("size", "ACKJOB", "RESULT", 7)
	check(t, "after the redrive", must(strict.Result(s.ctx)), "strict 7")
}

func TestAPlainQueueGivesUpACallbackWithAFailedMember(t *testing.T) {
	s := newStage(t)
	s.server.ask("DECLARE", "summary", "FAILUREHOOK")
	worker := NewWorker(s.client)
	worker.HandleRaw("summary", func(context.Context, *Job) ([]byte, error) { return []byte(`"ran"`), nil })
	s.run(worker)
	member := enqueue(s, size, "a")
	callback := enqueue(s, summary, "all", After(member))
	must(member.Cancel(s.ctx))
	_, err := callback.Result(s.ctx)
	checkContains(t, err, "has ended as failed")
	s.awaitLog("job is dead-lettered")
}

func TestMembersAreListedInPagesAndCancelled(t *testing.T) {
	s := newStage(t)
	members := must(size.EnqueueMany(s.ctx, s.client, make([]string, 2*membersPerPage+1), EnqueueTimeout(patience)))
	callback := enqueue(s, summary, "all", After(members...), EnqueueTimeout(patience))
	last := members[len(members)-1].ID()
	s.server.ask("NACK", last, "DEAD")
	count := 0
	for member, err := range callback.Members(s.ctx) {
		check(t, "member", fmt.Sprint(member.ID, err), fmt.Sprint(members[count].ID(), nil))
		count++
	}
	check(t, "count", count, len(members))
	for member := range callback.Members(s.ctx) {
		check(t, "the first", member, Member{members[0].ID(), Unfinished, members[0].ID(), "size"})
		break
	}
	check(t, "failed", listMembers(s.ctx, callback, Failed), last+" failed size;")

	check(t, "CancelBatch", must(callback.CancelBatch(s.ctx)), true)
	check(t, "left", s.server.ask("QLEN", "size"), any(int64(0)))
	check(t, "again", must(callback.CancelBatch(s.ctx)), true)
	checkContains(t, listMembers(s.ctx, callback, Running), "never \"running\"")
	checkContains(t, listMembers(s.ctx, echo.Find(s.client, callback.ID()), ""), "another task")
	for _, id := range []string{madeUpID(), "no ID"} {
		checkContains(t, listMembers(s.ctx, summary.Find(s.client, id), ""), ErrResultExpired.Error())
		check(t, "CancelBatch of "+id, must(summary.Find(s.client, id).CancelBatch(s.ctx)), false)
	}
}

func listMembers[R any](ctx context.Context, callback *Handle[R], state State) (listed string) {
	for member, err := range callback.MembersIn(ctx, state) {
		if err != nil {
			return listed + err.Error()
		}
		listed += fmt.Sprint(member.ID, " ", member.State, " ", member.Queue, ";")
	}
	return listed
}

func TestARepeatedCallbackWithOneMoreMemberIsRefused(t *testing.T) {
	s := newStage(t)
	members := must(size.EnqueueMany(s.ctx, s.client, []string{"a", "b"}))
	first := enqueue(s, summary, "all", After(members[0]), Key("k"), Window(time.Hour))
	check(t, "the repeat", enqueue(s, summary, "all", After(members[0]), Key("k"), Window(time.Hour)).ID(), first.ID())
	_, err := summary.Enqueue(s.ctx, s.client, "all", After(members...), Key("k"), Window(time.Hour))
	check(t, fmt.Sprint(err), hasCode(err, "ERR"), true)
}

func TestAfterRefusesWhatNamesNoJob(t *testing.T) {
	client := must(NewCapture()).Client()
	for want, option := range map[string]Option{"a handle is nil": After[int](nil), `"x" is no job ID`: After(echo.Find(client, "x"))} {
		_, err := summary.Enqueue(t.Context(), client, "all", option)
		checkContains(t, err, want)
	}
}

// addOldCallback adds a callback as 0.13.0 does when it leaves the wait to the worker.
func addOldCallback(s *stage, ending string, ids ...string) *Handle[string] {
	return addPlain(s, summary, `{"$after":[["size","`+strings.Join(ids, `"],["size","`)+`"]],"$body":"old"  }`+ending)
}

func (s *stage) awaitAnotherSnooze() {
	before := s.server.calls("nack")
	eventually(s.T, "the callback is snoozed", func() bool { return s.server.calls("nack") > before })
}

func TestAnOldCallbackWaitsForItsMembersAndTheirSuccessors(t *testing.T) {
	s := newStage(t)
	callback := addOldCallback(s, onlyIfSucceeded, enqueue(s, size, "a").ID())
	serve(s, summary, summarize)
	s.awaitAnotherSnooze()
	s.finish("size", "ACKJOB", "RESULT", 1, "THEN", "ADDJOB", "second", "", 0, "KEEP", 600)
	s.awaitAnotherSnooze()
	s.awaitAnotherSnooze()
	s.finish("second", "ACKJOB")
	check(t, "result", must(callback.Result(s.ctx)), "old 1")
}

func TestAnOldCallbackRunsAfterAFailureOnlyIfItsBodyAllows(t *testing.T) {
	s := newStage(t)
	member := enqueue(s, size, "a").ID()
	s.finish("size", "NACK", "DEAD")
	serve(s, summary, summarize)
	check(t, "after failures", must(addOldCallback(s, "", member).Result(s.ctx)), "old failed")
	strict := addOldCallback(s, onlyIfSucceeded, member)
	checkContains(t, awaitState(s, strict, Failed).Error, member+" of size has not succeeded: dead")

	s.redrive("summary")
	s.awaitAnotherSnooze()
	s.redrive("size")
	s.finish("size", "ACKJOB", "RESULT", 7)
	check(t, "after the redrive", must(strict.Result(s.ctx)), "old 7")
	checkContains(t, awaitState(s, addOldCallback(s, onlyIfSucceeded, madeUpID()), Failed).Error, "is not known")
}

func TestAnOldCallbackThatSucceedsItsMemberDoesNotWaitForItself(t *testing.T) {
	s := newStage(t)
	body := `{"$after":[["size","` + enqueue(s, size, "a").ID() + `"]],"$body":"old"}` + onlyIfSucceeded
	id := s.finish("size", "ACKJOB", "RESULT", 1, "THEN", "ADDJOB", "summary", body, 0, "KEEP", 600)
	serve(s, summary, summarize)
	check(t, "result", must(summary.Find(s.client, text(id)).Result(s.ctx)), "old 1")
}
