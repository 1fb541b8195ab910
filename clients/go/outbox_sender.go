package disque

// This file sends the committed rows of the outbox, in the rounds that docs/internals/workers.md describes.

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	batchRows = 200
	// sendTime is the time in which a round starts sends. With the timeout of the last one, it ends before its lock does.
	sendTime = 4 * time.Second
	// skipTime is how long a queue is skipped after a failure that concerns all its rows.
	skipTime = 2 * time.Second
	// concurrentSends leaves half of the client's connections for producers to the application.
	concurrentSends = 16
	// cleanupTime is how long a round may take to update the table once its sender is told to stop.
	cleanupTime = 10 * time.Second
)

type sender struct {
	*Outbox
	skippedUntil map[string]time.Time
	// limit is the number of rows to read. Rows may be so large that reading a whole batch leaves no time to send any.
	limit int
}

// A round is what a sender does while it has the lock.
type round struct {
	*Outbox
	sendsUntil time.Time
	slots      lane

	mutex        sync.Mutex
	sent         []int64
	failures     []rowFailure
	failedQueues []string
}

func newSender(outbox *Outbox) *sender { return &sender{outbox, map[string]time.Time{}, batchRows} }

// poll flushes at intervals, until ctx ends.
func (s *sender) poll(ctx context.Context) {
	for isRunning := true; isRunning; isRunning = sleep(ctx, s.interval) {
		if err := s.flush(ctx); err != nil && ctx.Err() == nil {
			s.warn("the table cannot be read or changed", "error", err)
		}
	}
}

func (s *sender) flush(ctx context.Context) (err error) {
	s.resumeQueues()
	for hasMore := true; hasMore && err == nil && ctx.Err() == nil; {
		hasMore, err = s.sendBatch(ctx)
	}
	return err
}

func (s *sender) resumeQueues() {
	maps.DeleteFunc(s.skippedUntil, func(_ string, end time.Time) bool { return time.Now().After(end) })
}

// sendBatch runs one round, and reports whether more rows may be due. The end of ctx only keeps it from starting sends.
func (s *sender) sendBatch(ctx context.Context) (hasMore bool, err error) {
	skipped, owner, limit := slices.Sorted(maps.Keys(s.skippedUntil)), rand.Text(), s.limit
	if isDue, err := s.table.probe(ctx, skipped); !isDue {
		return false, err
	}
	lasting, cancel := outlasting(ctx, cleanupTime)
	defer cancel()
	r := &round{Outbox: s.Outbox, sendsUntil: time.Now().Add(sendTime), slots: make(lane, concurrentSends)}
	if isLocked, err := s.table.lock(lasting, owner); !isLocked {
		return false, err
	}
	defer func() { err = errors.Join(err, s.table.delete(lasting, r.sent, owner)) }()
	rows, err := s.table.read(ctx, skipped, limit)
	if s.limit = min(batchRows, 2*limit); r.isLate() {
		s.limit = 1
	}
	if err != nil || len(rows) == 0 {
		return false, err
	}
	if r.isLate() && limit == 1 {
		return false, fmt.Errorf("locking and reading took more than %v", sendTime)
	}
	r.sendInOrder(ctx, rows)
	for _, queue := range r.failedQueues {
		s.skippedUntil[queue] = time.Now().Add(skipTime)
	}
	// After a failure, resuming would let failing queues take turns in filling every batch.
	if len(r.failedQueues) == 0 {
		s.resumeQueues()
	}
	return len(rows) == limit || r.isLate(), s.table.recordFailures(lasting, r.failures)
}

// outlasting returns a context that ends so much later than ctx.
func outlasting(ctx context.Context, extra time.Duration) (context.Context, context.CancelFunc) {
	lasting, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		sleep(lasting, extra)
		cancel()
	})
	return lasting, func() {
		stop()
		cancel()
	}
}

func (r *round) isLate() bool { return !time.Now().Before(r.sendsUntil) }

// sendInOrder sends each row after the previous ones with its group or key. Those are one namespace, because rerun
// makes a group of its key.
func (r *round) sendInOrder(ctx context.Context, rows []outboxRow) {
	latest := map[[2]string]func() bool{}
	var sends sync.WaitGroup
	for _, row := range rows {
		job, err := decodeRow(row.job)
		if err != nil {
			r.fail(row, err, false)
			continue
		}
		var earlier []func() bool
		send := sync.OnceValue(func() bool {
			return !slices.ContainsFunc(earlier, func(mayFollow func() bool) bool { return !mayFollow() }) && r.send(ctx, row, job)
		})
		var names [][2]string
		for _, name := range []*string{job.options.Group, job.options.Key} {
			if name != nil {
				names = append(names, [2]string{row.queue, *name})
			}
		}
		for _, name := range names {
			if previous := latest[name]; previous != nil {
				earlier = append(earlier, previous)
			}
		}
		for _, name := range names {
			latest[name] = send
		}
		sends.Go(func() { send() })
	}
	sends.Wait()
}

// send reports whether later rows may follow.
func (r *round) send(ctx context.Context, row outboxRow, job *storedJob) bool {
	if r.slots.enter(ctx) != nil {
		return false
	}
	defer r.slots.leave()
	if ctx.Err() != nil || r.isLate() {
		return false
	}
	add := rowAddition{job, r.worker.client, row.queue, time.Since(row.created)}
	if err := add.send(context.WithoutCancel(ctx)); err != nil {
		return r.fail(row, err, job.options.Replicate != nil)
	}
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.sent = append(r.sent, row.id)
	return true
}

// fail reports whether later rows may follow.
func (r *round) fail(row outboxRow, err error, statesReplicas bool) bool {
	_, isUnreadable := errors.AsType[*unreadableError](err)
	isAtFault := isUnreadable || hasCode(err, "ERR") && !isTemporary(err) || hasCode(err, "NOREPL") && statesReplicas
	// PostgreSQL stores neither NUL nor invalid UTF-8.
	reason := strings.ToValidUTF8(strings.ReplaceAll(strings.TrimPrefix(err.Error(), "disque: "), "\x00", " "), "?")
	r.warn("a job for "+row.queue+" stays unsent", "row", row.id, "error", err)
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.failures = append(r.failures, rowFailure{row.id, truncate(reason, 1000), isAtFault})
	// A replication timeout takes a whole round, so other queues get the next one.
	if isAtFault && !wasAdmitted(err) {
		return true
	}
	r.failedQueues = append(r.failedQueues, row.queue)
	return false
}
