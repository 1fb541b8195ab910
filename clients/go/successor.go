package disque

// This file adds a job's successor together with its acknowledgement.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	// defaultShortageLimit is how long a worker offers a successor for which the server lacks room.
	defaultShortageLimit = time.Minute
	// shortageSnooze is the time after which the job then runs again.
	shortageSnooze = 5 * time.Second
)

var errNoRunningJob = errors.New("disque: EnqueueNext needs the context of a job whose function is running; in a test, use Task.Perform")

// EnqueueNext makes a job of this task the successor of the running job, whose context ctx is. It sends nothing.
// If the function then succeeds, the worker acknowledges the job and adds the successor in one step, so that a crash
// neither loses nor repeats the successor. If the server refuses it, the attempt fails.
//
// It takes the options of [Task.Enqueue], and works even after ctx has ended. A job has one successor: to continue after
// several jobs, enqueue those, and give the successor the option [After].
func (t *Task[Data, Result]) EnqueueNext(ctx context.Context, data Data, options ...Option) error {
	job := JobFrom(ctx)
	if job.client == nil {
		return errNoRunningJob
	}
	add, err := t.prepareOne(job.client, data, options)
	if err != nil {
		return err
	}
	var successor *addition
	add.store = func(_ context.Context, wrapped *addition) error {
		successor = wrapped
		return wrapped.refusal()
	}
	if _, err := add.sendWrapped(ctx); err != nil {
		return err
	}
	return job.next.set(successor)
}

// A successorSlot takes a job's successor while its function runs.
type successorSlot struct {
	mutex     sync.Mutex
	isOpen    bool
	successor *addition
}

// open forgets the successor of an earlier call, since a middleware may run the function again.
func (s *successorSlot) open() {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.isOpen, s.successor = true, nil
}

func (s *successorSlot) set(successor *addition) error {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	switch {
	case !s.isOpen:
		return errNoRunningJob
	case s.successor != nil:
		return GiveUp(errors.New("disque: a job has one successor: enqueue the others, and give the successor the option After"))
	}
	s.successor = successor
	return nil
}

func (s *successorSlot) close(keeps bool) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.isOpen = false; !keeps {
		s.successor = nil
	}
}

func (s *successorSlot) get() *addition {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.successor
}

// successorToSend returns nil if the job's end needs no THEN. A cancelled job still sends a callback, because that is
// how the server learns of the callback's members, and cancels them.
func (d *delivery) successorToSend(failed *failure) *addition {
	successor := d.job.next.get()
	if successor != nil && (failed == nil || failed.cause == ErrCancelled && len(successor.members) > 0) {
		return successor
	}
	return nil
}

// chain acknowledges the job and adds its successor. If the server refuses the successor, it returns the failure to
// report, because an acknowledgement alone would break the chain.
func (d *delivery) chain(result []byte, successor *addition) *failure {
	ctx, cancel := d.reportContext()
	defer cancel()
	timeout := cmp.Or(successor.enqueueTimeout, defaultEnqueueTimeout)
	then := successor.appendWords([]any{"THEN", "ADDJOB", successor.queue, successor.bodyOf(successor.data[0]), timeout.Milliseconds()})
	var shortSince time.Time
	err := d.client.retry(ctx, func() error {
		words := slices.Concat([]any{d.job.ID}, d.acknowledgement(result), then)
		_, err := d.client.sendIn(ctx, d.client.reports, route{blocks: timeout, awaitsReply: true}, "ACKJOB", words...)
		return err
	}, func(err error) bool {
		if !isShortage(err) {
			return isTemporary(err)
		}
		if shortSince.IsZero() {
			shortSince = time.Now()
			d.logger.Warn("cannot add the successor, and keeps trying", "id", d.job.ID, "queue", d.job.Queue, "error", err)
		}
		return time.Since(shortSince) < d.settings.shortageLimit && d.jobs.Err() == nil
	})

	if !isShortage(err) && (!isReply(err) || isTemporary(err) || hasCode(err, "CANCELLED", "STALE", "ACKED", "NOJOB")) {
		d.logUnacknowledged(err)
		return nil
	}
	failed := failureOf(fmt.Errorf("the successor was refused: %w", err), nil)
	if isShortage(err) {
		failed.snooze = &SnoozeError{shortageSnooze}
	}
	return failed
}

// isShortage reports whether the server lacks memory, disk, quota or replicas, which is no fault of the job.
func isShortage(err error) bool { return hasCode(err, "OOM", "MISCONF", "FULL", "NOREPL") }
