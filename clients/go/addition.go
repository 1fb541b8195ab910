package disque

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"
)

const (
	// resendPrefix begins a generated key. The server looks such a key up only if ADDJOB has WITHSTATE.
	resendPrefix = "disque-resend:"
	// resendWindow is how long a generated key outlasts its job. No resend begins in its last resendMargin.
	resendWindow, resendMargin = time.Minute, 5 * time.Second
	maxSendings                = 3
	// cancelTime is the end of a call's time, in which it receives NOREPL and cancels the job.
	cancelTime = 500 * time.Millisecond
)

// An addition is one call of Enqueue, EnqueueMany, EnqueueTx or EnqueueNext.
type addition struct {
	settings
	client *Client
	// task is the queue of the task, and queue may be a partition of that.
	task, queue string
	// data has the JSON of each job.
	data    []string
	isBatch bool
	// isCancellable says that the context of the caller can end.
	isCancellable bool
	// store, if set, takes the job instead, for an outbox or as a successor.
	store func(context.Context, *addition) error
}

// send adds the jobs, and returns their IDs.
func (a *addition) send(ctx context.Context) (ids []string, err error) {
	if a.store != nil {
		return nil, a.store(ctx, a)
	}
	if capture := a.client.capture; capture != nil {
		return capture.record(ctx, a)
	}
	a.isCancellable = ctx.Done() != nil
	err = a.client.produce(ctx, a.enqueueTimeout, func(ctx context.Context) error {
		send := a.sendOne
		if a.isBatch {
			send = a.sendMany
		}
		added, err := send(ctx)
		for _, id := range added {
			ids = append(ids, urlSafe.Replace(text(id)))
		}
		return err
	})
	return ids, err
}

// sendOne follows the rules for resending in docs/internals/workers.md.
func (a *addition) sendOne(ctx context.Context) ([]any, error) {
	// An outcome lasts as long as its window, which must therefore not exceed Keep.
	window := resendWindow
	if a.keep != nil && *a.keep > 0 {
		window = min(window, *a.keep)
	}
	switch {
	case a.key != "":
		return a.sendWithKey(ctx, false)
	// The only replica of a job that runs at most once may be on the silent node.
	case window <= resendMargin || a.runsAtMostOnce():
		return a.sendMany(ctx)
	}
	a.key, a.window = resendPrefix+rand.Text()[:16], window
	ids, err := a.sendWithKey(ctx, true)
	// NOREPL must mean that the job was not added, but a server may keep one that has a key.
	if wasAdmitted(err) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cancelTime)
		defer cancel()
		if _, failure := a.client.ask(ctx, "CANCEL", "KEY", a.queue, a.key); failure != nil && !hasCode(failure, "PARTIAL") {
			return nil, fmt.Errorf("%w: %w", ErrReplyLost, err)
		}
	}
	return ids, err
}

// sendWithKey sends the job until a node answers, or until a resend could add a second job.
func (a *addition) sendWithKey(ctx context.Context, isKeyGenerated bool) ([]any, error) {
	var reply any
	var losses int
	body, began := a.bodyOf(a.data[0]), time.Now()
	// Without a window, the job may have ended and freed its key before a resend arrives.
	isSentOnce := a.window == 0 && !a.replaces
	err := a.client.retry(ctx, func() (err error) {
		// A large body is written in parts, each of which gets more time.
		route := route{awaitsReplicas: a.replicas > resentReplicas}
		route.endsOnlyAtDeadline = !a.isCancellable && len(body) < largeReply && !route.awaitsReplicas
		// The first sending leaves a silent node in time for another. A resend gives slow replication all that is left.
		if losses > 0 {
			route = a.client.untilDeadline(ctx)
		}
		words := append(make([]any, 0, usualWords), a.queue, body, replicationTimeout(ctx))
		// WITHSTATE would turn the refusal of REPLACE into the ID of the job that stays.
		if !a.replaces && (!isKeyGenerated || losses > 0) {
			words = append(words, "WITHSTATE")
		}
		if isSentOnce {
			reply, err = a.client.sendUnrepeatable(ctx, "ADDJOB", a.appendWords(words)...)
		} else {
			reply, err = a.client.send(ctx, route, "ADDJOB", a.appendWords(words)...)
		}
		if errors.Is(err, ErrReplyLost) {
			losses++
		}
		return err
	}, func(err error) bool {
		isKeyHeld := !isKeyGenerated && !isSentOnce || time.Since(began)+longestPause < a.window-resendMargin
		return isWorthResending(ctx, err) && (losses == 0 || losses < maxSendings && isKeyHeld)
	})
	switch {
	case isSentOnce && errors.Is(err, ErrReplyLost):
		return nil, fmt.Errorf("%w. With a Key and a Window, it is safe to send again", err)
	case err == nil && list(reply) != nil:
		return list(reply)[:1], nil
	case err == nil:
		return []any{reply}, nil
	}
	return nil, afterLosses(ctx, losses, err)
}

func (a *addition) sendMany(ctx context.Context) ([]any, error) {
	words, hasKeys := a.appendWords(nil), a.keys != nil
	if hasKeys {
		words = append(words, "KEYED")
	} else {
		words = append(words, "BODIES")
	}
	for at, data := range a.data {
		if hasKeys {
			words = append(words, a.keys[at])
		}
		words = append(words, a.bodyOf(data))
	}
	var reply any
	var losses int
	err := a.client.retry(ctx, func() (err error) {
		reply, err = a.client.sendUnrepeatable(ctx, "ADDJOBS", slices.Concat([]any{a.queue, replicationTimeout(ctx)}, words)...)
		if errors.Is(err, ErrReplyLost) {
			losses++
		}
		return err
	}, func(err error) bool {
		return isWorthResending(ctx, err) && (losses == 0 || hasKeys && losses < maxSendings)
	})
	return list(reply), afterLosses(ctx, losses, err)
}

// afterLosses returns the error of a call in which so many replies were lost.
func afterLosses(ctx context.Context, losses int, err error) error {
	if err == nil || losses == 0 || errors.Is(err, ErrReplyLost) {
		return err
	}
	// The later failure is only quoted, so that the error is not ErrUnreachable too.
	return errors.Join(fmt.Errorf("%w, and the resend has failed: %v", ErrReplyLost, err), ctx.Err())
}

// isWorthResending reports whether another node, or a later try, may accept the job. Shortly before the deadline, a
// clear refusal is better than a resend whose reply may be lost.
func isWorthResending(ctx context.Context, err error) bool {
	if _, isRefusal := err.(*ServerError); isRefusal && timeLeft(ctx) < longestPause+cancelTime {
		return false
	}
	return isTemporary(err) && !wasAdmitted(err)
}

// replicationTimeout is the timeout of ADDJOB in milliseconds. It ends before the call does, so that NOREPL arrives.
func replicationTimeout(ctx context.Context) int64 {
	left := timeLeft(ctx)
	return max(1, max(left-cancelTime, left/2).Milliseconds())
}

// wasAdmitted reports whether NOREPL came after the node had created the job, instead of at once.
func wasAdmitted(err error) bool { return hasText(err, "NOREPL Timeout", "NOREPL job removed") }
