package disque

// This file turns a row of the outbox into a job. Other languages also write rows with callbacks and with rerun.

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"
)

const (
	// heldByServer is the attribute of a callback that was added with AFTER.
	heldByServer = "disque-after"
	// maxMembers is the limit of AFTER.
	maxMembers = 10_000
)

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
		if r.Members != nil {
			return r.addCallback(ctx)
		}
		return r.add(ctx, r.options.After, r.options.Attributes)
	})
}

// addCallback asks the server to hold the job until its members have ended. Where it cannot, the job's worker waits.
func (r *rowAddition) addCallback(ctx context.Context) error {
	members, attributes := slices.Concat(r.options.After, r.Members), map[string]string{}
	slices.Sort(members)
	members = slices.Compact(members)
	maps.Copy(attributes, r.options.Attributes)
	if 0 < len(members) && len(members) <= maxMembers && r.options.Group == nil {
		attributes[heldByServer] = "server"
		err := r.add(ctx, members, attributes)
		if !hasCode(err, "NOPERM") && !(hasCode(err, "ERR") && hasText(err, "AFTER", "attributes")) {
			return err
		}
	}
	delete(attributes, heldByServer)
	return r.add(ctx, nil, attributes)
}

func (r *rowAddition) add(ctx context.Context, after []string, attributes map[string]string) error {
	words := append(r.keyWords(), r.words(r.age)...)
	if len(after) > 0 {
		words = append(words, "AFTER", len(after))
	}
	for _, id := range after {
		words = append(words, id)
	}
	words = append(words, attributeWords(attributes)...)
	// A resend is always safe, because a row whose sending has failed is sent again anyway.
	sendings := 0
	return r.client.retry(ctx, func() error {
		// The first sending leaves a silent node in time for another. A resend gives slow replication all that is left.
		var route route
		if sendings++; sendings > 1 {
			route = r.client.untilDeadline(ctx)
		}
		_, err := r.client.send(ctx, route, "ADDJOB", slices.Concat([]any{r.queue, *r.Body, replicationTimeout(ctx)}, words)...)
		return err
	}, func(err error) bool { return sendings < maxSendings && isWorthResending(ctx, err) })
}
