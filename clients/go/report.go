package disque

import (
	"context"
	"errors"
	"strings"
	"time"
)

// report acknowledges the job, or returns it with its failure.
func (d *delivery) report(result []byte, failed *failure) {
	ctx, cancel := d.reportContext()
	defer cancel()
	if failed == nil {
		_, _, err := d.persist(ctx, "ACKJOB", d.acknowledgement(result))
		d.logUnacknowledged(err)
		return
	}
	d.refuseTakeOver()
	options := d.judge(failed)
	hook := d.finalHooks[d.queue.name]
	if hook != nil {
		// The job remembers its limit for the hook. After the NACK, the server no longer shows it.
		d.job.MaxAttempts(ctx)
	}
	if isDead := d.nack(ctx, failed.reason, options...); isDead && hook != nil {
		hook.run(ctx, d.logger, d.job, failed.err)
	}
}

// reportContext also serves a stuck job that ends after Run has returned.
func (d *delivery) reportContext() (context.Context, context.CancelFunc) {
	if d.reporting.Err() != nil {
		return context.WithTimeout(d.client.dialer.open, windDown)
	}
	return d.reporting, func() {}
}

// giveBack returns a job that has not started, and uses up no attempt.
func (d *delivery) giveBack() {
	d.refuseTakeOver()
	d.nack(d.reporting, "", "NOCOUNT")
}

// acknowledgement returns the options of ACKJOB.
func (d *delivery) acknowledgement(result []byte) []any {
	if result == nil {
		return []any{"TOKEN", d.currentToken()}
	}
	return []any{"TOKEN", d.currentToken(), "RESULT", result}
}

func (d *delivery) logUnacknowledged(err error) {
	if err != nil && !hasCode(err, "CANCELLED") {
		d.logger.Error("cannot acknowledge the job, so it may run again", "id", d.job.ID, "queue", d.job.Queue, "error", err)
	}
}

// judge logs a failure, and returns the options of its NACK. The server applies the job's attempts and its backoff.
func (d *delivery) judge(failed *failure) []any {
	// A task that cannot run again is dead-lettered however it fails, because a caller may wait for its end.
	isFinal := failed.giveUp != nil || d.queue.isTask && runsAtMostOnce(d.job.ID)
	switch {
	case failed.cause == ErrCancelled:
		return nil
	case isFinal:
	case failed.snooze != nil && failed.snooze.Delay < time.Millisecond:
		return []any{"NOCOUNT", "DELAY", milliseconds(time.Second)}
	case failed.snooze != nil:
		return []any{"NOCOUNT", "DELAY", milliseconds(failed.snooze.Delay)}
	case failed.cause == ErrShutdown || failed.cause == ErrLeaseLost:
		d.logger.Warn("job was interrupted", "id", d.job.ID, "queue", d.job.Queue, "cause", failed.cause, "error", failed.reason)
		return []any{"NOCOUNT"}
	}
	d.logger.Error("job has failed", "id", d.job.ID, "queue", d.job.Queue, "attempt", d.job.Attempt, "error", failed.reason)
	switch {
	case isFinal:
		return []any{"DEAD"}
	case failed.tryAgain != nil:
		return []any{"DELAY", milliseconds(max(0, failed.tryAgain.Delay))}
	}
	return nil
}

// nack returns the job, and reports whether that has dead-lettered it.
func (d *delivery) nack(ctx context.Context, reason string, options ...any) (isDead bool) {
	words := append([]any{"TOKEN", d.currentToken(), "WITHSTATE"}, options...)
	if reason != "" {
		words = append(words, "REASON", reason)
	}
	state, wasRepeated, err := d.persist(ctx, "NACK", words)
	if state == "dead" || state == "already-dead" && wasRepeated {
		line, _, _ := strings.Cut(reason, "\n")
		d.logger.Error("job is dead-lettered", "id", d.job.ID, "queue", d.job.Queue, "error", line)
		return true
	}
	if err != nil && (isTemporary(err) || !hasCode(err, "STALE", "CANCELLED")) {
		d.logger.Error("cannot return the job, so it waits for its lease to end", "id", d.job.ID, "queue", d.job.Queue, "error", err)
	}
	return false
}

// persist sends a command for the job through an outage, because the job would otherwise run again, or late.
func (d *delivery) persist(ctx context.Context, command string, options []any) (reply any, wasRepeated bool, err error) {
	client, words := d.client, append([]any{d.job.ID}, options...)
	err = client.retry(ctx, func() (err error) {
		reply, err = client.sendIn(ctx, client.reports, route{awaitsReply: true}, command, words...)
		wasRepeated = wasRepeated || errors.Is(err, ErrReplyLost) || hasText(err, "did not answer")
		return err
	}, isTemporary)
	return reply, wasRepeated, err
}
