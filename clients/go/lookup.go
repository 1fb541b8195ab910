package disque

// This file asks the cluster what has become of a job, with SHOW … GLOBAL.

import (
	"cmp"
	"context"
	"fmt"
	"time"
)

// showTimeout is how long the server waits for other nodes.
const showTimeout = time.Second

// askCluster sends a question that the node may pass on to others. It does not wait for a silent one to return.
func (c *Client) askCluster(ctx context.Context, command string, arguments ...any) (reply any, err error) {
	err = c.retry(ctx, func() (err error) {
		reply, err = c.send(ctx, route{blocks: showTimeout}, command, arguments...)
		return err
	}, func(err error) bool { return isTemporary(err) && !hasCode(err, "PARTIAL") })
	return reply, err
}

// lookUp finds a job, or the latest job that redrives have made of it.
func (c *Client) lookUp(ctx context.Context, id string) (finding, error) {
	reply, err := c.askCluster(ctx, "SHOW", id, "GLOBAL", "FOLLOW", "HISTORY", "BRIEF")
	switch {
	case hasCode(err, "PARTIAL"):
		return finding{}, fmt.Errorf("%w: %w", ErrReplyLost, err)
	case err != nil:
		return finding{}, err
	case reply == nil:
		// GLOBAL hides a job that this user may not read. A plain SHOW fails with the reason.
		_, err := c.ask(ctx, "SHOW", id)
		return finding{id: id, status: Status{State: Unknown}}, err
	}
	return findingOf(fieldsOf(reply), id), nil
}

// findingOf reads the reply to SHOW … GLOBAL FOLLOW for the job `first`.
func findingOf(job fields, first string) finding {
	found := finding{id: job.text("id"), isKnown: true, isUnfinished: !job.has("ended"), result: job.text("result")}
	if urlSafe.Replace(found.id) == urlSafe.Replace(first) {
		found.id = first
	}
	found.reason, found.queue = job.text("ended"), job.text("queue")
	if job.has("replaced-by") {
		found.reason = "replaced"
	}
	for _, shown := range []fields{job, fieldsOf(job["letter"])} {
		found.queue = cmp.Or(fieldsOf(shown["dead-letter"]).text("from"), found.queue)
	}
	found.successor, found.deadSince = job.text("successor"), fieldsOf(job["letter"]).number("ctime")
	found.status = Status{State: State(job.text("status")), Batch: batchOf(job), Why: whyOf(job)}
	switch attempt := int(job.number("attempt")); {
	case job.has("letter"):
		found.status.Attempt, found.status.Error = attempt, errorOfLetter(fieldsOf(job["letter"]))
	case found.isUnfinished:
		found.status.Attempt, found.status.Progress, found.status.Error = attempt, job.text("progress"), job.text("error")
	}
	return found
}

func whyOf(job fields) *Why {
	if !job.has("wait-reason") {
		return nil
	}
	why := &Why{Reason: job.text("wait-reason"), On: job.text("wait-on"), Text: job.text("wait-text")}
	if job.has("wait-until") {
		why.Until = time.UnixMilli(job.number("wait-until"))
	}
	return why
}

func errorOfLetter(letter fields) string {
	if lastFailure(letter).text("cause") == "timeout" {
		return leaseExpired
	}
	return letter.text("last-error")
}

func lastFailure(job fields) fields {
	history := list(job["history"])
	return fieldsOf(item(history, len(history)-1))
}

func hasEnded(job fields) bool { return job.text("state") == "done" || job.text("state") == "acked" }
