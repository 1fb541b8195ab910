package disque

// This file turns a row of the outbox into a job. Other languages also write rows with callbacks and with rerun.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

const (
	// heldByServer is the attribute of a callback that was added with AFTER.
	heldByServer = "disque-after"
	// maxMembers is the limit of AFTER.
	maxMembers = 10_000
	// maxRerunKeys is how many keys a job with rerun tries.
	maxRerunKeys = 100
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
	words := r.words(r.age)
	if len(after) > 0 {
		words = append(words, "AFTER", len(after))
	}
	for _, id := range after {
		words = append(words, id)
	}
	words = append(words, attributeWords(attributes)...)
	if r.options.Rerun {
		return r.addForRerun(ctx, words)
	}
	_, err := r.addJob(ctx, r.keyWords(), words)
	return err
}

// addForRerun offers the job under one key after another, until the server says that it is new.
func (r *rowAddition) addForRerun(ctx context.Context, words []any) error {
	if r.options.Key == nil {
		return &unreadableError{errors.New("rerun needs a key")}
	}
	numbered := func(number int) string {
		if number == 0 {
			return *r.options.Key
		}
		return fmt.Sprintf("disque-rerun:%d:%s", number, *r.options.Key)
	}
	// A job that was added during a run waits under the second key, also once the first is free again.
	isSecondTaken := false
	if r.options.Replace {
		reply, _ := r.client.send(ctx, route{}, "SHOW", "KEY", r.queue, numbered(1))
		shown := fieldsOf(reply)
		isSecondTaken = shown != nil && shown.text("state") != "done" && shown.text("state") != "acked"
	}
	for number := range maxRerunKeys {
		if isSecondTaken && number < 2 {
			number = 1 - number
		}
		key := []any{"DEDUP", numbered(number), "WITHSTATE"}
		if number > 0 || r.options.Replace {
			key = append(key, "REPLACE")
		}
		if reply, err := r.addJob(ctx, key, words); err != nil || item(reply, 1) == "new" {
			return err
		}
	}
	return fmt.Errorf("the job was not added, because %d jobs with its key are unfinished", maxRerunKeys)
}

// addJob may always resend, because a row whose sending has failed is sent again anyway.
func (r *rowAddition) addJob(ctx context.Context, key, words []any) (reply any, err error) {
	sendings := 0
	err = r.client.retry(ctx, func() (err error) {
		// The first sending leaves a silent node in time for another. A resend gives slow replication all that is left.
		var route route
		if sendings++; sendings > 1 {
			route = r.client.untilDeadline(ctx)
		}
		reply, err = r.client.send(ctx, route, "ADDJOB", slices.Concat([]any{r.queue, *r.Body, replicationTimeout(ctx)}, key, words)...)
		return err
	}, func(err error) bool { return sendings < maxSendings && isWorthResending(ctx, err) })
	return reply, err
}
