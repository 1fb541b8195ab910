package disque

// This file turns a row of the outbox into a job. Other languages also write rows with rerun.

import (
	"context"
	"errors"
	"slices"
	"time"
)

// oldDefaults are the defaults of tasks, which a job without the marker must state.
var oldDefaults = []any{
	"DEFAULT", "RETRY", "1m", "DEFAULT", "KEEP", "1h", "DEFAULT", "MAXDELIVERIES", defaultAttempts, "DEFAULT", "BACKOFF", "1s..1h",
}

// A rowAddition is one attempt to add the job of a row. It never cancels a job that lacks replicas, because the next
// attempt would find the cancelled job by its key, and the row would be lost.
type rowAddition struct {
	*storedJob
	client *Client
	queue  string
	age    time.Duration
}

func (r *rowAddition) send(ctx context.Context) error {
	if r.options.Rerun && r.options.Key == nil {
		return &unreadableError{errors.New("rerun needs a key")}
	}
	// The outer limit also covers the wait for a connection, which the round's lock must outlast.
	ctx, cancel := context.WithTimeout(ctx, defaultEnqueueTimeout+cancelTime)
	defer cancel()
	return r.client.produce(ctx, defaultEnqueueTimeout, func(ctx context.Context) error {
		members := distinctIDs(slices.Concat(r.Members, r.options.After))
		err := r.add(ctx, appendAfter([]any{"TASKFORMAT", taskFormat}, members, r.options.IfSucceeded))
		// Where the server refused AFTER, releases before 0.14.0 left the wait to the worker. Without the marker, it waits.
		isRefused := hasCode(err, "NOPERM") || len(members) > maxMembers && hasCode(err, "ERR")
		if isRefused && len(r.Members) > 0 && !r.options.IfSucceeded {
			return r.add(ctx, oldDefaults)
		}
		return err
	})
}

// add sends the job with these options before those of the row.
func (r *rowAddition) add(ctx context.Context, options []any) error {
	words := slices.Concat(r.keyWords(), options, r.words(r.age))
	// A resend is always safe, because a row whose sending has failed is sent again anyway.
	sendings := 0
	return r.client.retry(ctx, func() error {
		// The first sending leaves a silent node in time for another. A resend gives slow replication all that is left.
		route := route{awaitsReplicas: r.options.Replicate != nil && *r.options.Replicate > resentReplicas}
		if sendings++; sendings > 1 {
			route = r.client.untilDeadline(ctx)
		}
		_, err := r.client.send(ctx, route, "ADDJOB", slices.Concat([]any{r.queue, *r.Body, replicationTimeout(ctx)}, words)...)
		return err
	}, func(err error) bool { return sendings < maxSendings && isWorthResending(ctx, err) })
}
