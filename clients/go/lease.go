package disque

import (
	"context"
	"errors"
	"time"
)

const (
	// defaultLease is that of tasks.
	defaultLease = time.Minute
	// renewalStep is the time before the first renewal, so that short jobs cost none. It is also the longest delay of
	// a progress report.
	renewalStep = 400 * time.Millisecond
	// renewalInterval is the longest time between renewals, which also notice a cancellation.
	renewalInterval = 2 * time.Second
	// longRun is the run time after which the worker warns that a job has no time limit.
	longRun = 5 * time.Minute
)

// A lease renews a running job.
type lease struct {
	*delivery
	abort context.CancelCauseFunc
	// length is the default until the reply to a renewal has given the one that applies.
	length time.Duration
	// statesLength makes renewals send the length with FOR. Otherwise the server uses the one that applies.
	statesLength bool
}

// keepLease renews the job's lease until stop is called. stop waits for a renewal that is under way, because that
// would take the job out of its queue again if it came after a NACK.
func (d *delivery) keepLease(abort context.CancelCauseFunc) (stop func()) {
	// The context is the client's and not the worker's, because a stuck job keeps its lease after Run has returned.
	ctx, cancel := context.WithCancel(d.client.dialer.open)
	done := make(chan struct{})
	timer := time.AfterFunc(renewalStep, func() {
		defer close(done)
		(&lease{delivery: d, abort: abort, length: defaultLease}).keep(ctx)
	})
	return func() {
		cancel()
		if !timer.Stop() {
			<-done
		}
	}
}

// keep renews the lease whenever that is due or the job has reported progress, until ctx ends.
func (l *lease) keep(ctx context.Context) {
	// Renewals go on after a loss, because they may still prevent a second run.
	expiry := time.AfterFunc(l.length, func() {
		if !runsAtMostOnce(l.job.ID) {
			l.abort(ErrLeaseLost)
		}
	})
	defer expiry.Stop()
	var due time.Time
	var sent *string
	for began, isFailing := time.Now(), false; ; {
		if progress, now := l.job.progress.Load(), time.Now(); progress != sent || !now.Before(due) {
			token := l.currentToken()
			err := l.renew(ctx, token, progress)
			if err == nil {
				expiry.Reset(l.length - time.Since(now))
			}
			if err != nil && ctx.Err() == nil && token == l.currentToken() {
				l.react(err, isFailing)
			}
			isFailing = err != nil
			if !isTemporary(err) {
				due, sent = now.Add(min(renewalInterval, l.length/3)), progress
			}
		}
		if time.Since(began) > longRun && l.queue.timeLimit(&l.settings) == 0 {
			l.client.warnOnce(l.logger, "a job has run for five minutes, and keeps its slot if it hangs: set a TimeLimit", l.queue.name)
		}
		if !sleep(ctx, min(renewalStep, l.length/3)) {
			return
		}
	}
}

func (l *lease) renew(ctx context.Context, token int64, progress *string) error {
	words := []any{l.job.ID, "TOKEN", token}
	if l.statesLength {
		words = append(words, "FOR", milliseconds(l.length))
	}
	if progress != nil {
		words = append(words, "PROGRESS", *progress)
	}
	reply, err := l.client.sendIn(ctx, l.client.renewals, route{awaitsReply: true}, "WORKING", words...)
	if l.statesLength || runsAtMostOnce(l.job.ID) {
		return err
	}
	if seconds, ok := reply.(int64); ok {
		l.length = time.Duration(max(seconds, 1)) * time.Second
	}
	// Once the server has answered TOOLATE, as after half of the job's TTL, it renews a lease only for a stated time.
	if hasCode(err, "TOOLATE") {
		l.statesLength = true
		return l.renew(ctx, token, progress)
	}
	return err
}

// react ends the job's context if a renewal shows that the job is no longer this worker's, and logs other failures.
func (l *lease) react(err error, isLogged bool) {
	switch {
	case hasCode(err, "CANCELLED"):
		l.abort(ErrCancelled)
	case hasCode(err, "ACKED", "NOJOB", "STALE") && !isTemporary(err):
		l.abort(ErrLeaseLost)
	case hasCode(err, "TOOLATE") && runsAtMostOnce(l.job.ID), errors.Is(err, ErrClosed):
		// Neither is a fault: an at-most-once job has no lease, and a closed client renews none.
	case !isLogged:
		l.logger.Warn("cannot renew the lease", "id", l.job.ID, "queue", l.job.Queue, "error", err)
	}
}
