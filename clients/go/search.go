package disque

// This file is only for servers up to 0.11.0, which lack SHOW … GLOBAL. It asks every node for a job's status.
//
// A failed job continues as its dead letter, and a redrive turns that into a new job. The server derives the IDs of
// both from the first one, so the search computes them, and asks for each with SHOW.

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"slices"
	"strconv"
	"time"
)

const (
	// maxUnknownRedrives ends the search for a job's redrives, once no node knows so many in a row.
	maxUnknownRedrives = 3
	// maxHistory is the number of failed attempts that the server remembers of a job.
	maxHistory = 5
)

// A dead letter is added just after its job has ended, so a look for it is repeated after these pauses.
var deadLetterPauses = []time.Duration{20 * time.Millisecond, 200 * time.Millisecond}

// A record has the replies to SHOW for a job, and for its dead letter while that waits. Either may be nil.
type record struct {
	id          string
	job, letter fields
}

// search stands in for lookUp.
func (c *Client) search(ctx context.Context, id string) (finding, error) {
	latest, err := c.followRedrives(ctx, id)
	if err != nil {
		return finding{}, err
	}
	return finding{
		id:           latest.id,
		status:       latest.status(),
		isKnown:      latest.job != nil,
		isUnfinished: latest.job != nil && !hasEnded(latest.job),
		result:       latest.job.text("result"),
	}, nil
}

func (c *Client) followRedrives(ctx context.Context, id string) (record, error) {
	latest := record{id: id}
	candidates := append([]string{id}, redrivesOf(id)...)
	for {
		next, err := c.firstKnown(ctx, candidates)
		if err != nil {
			return record{}, err
		}
		if next == nil {
			return c.awaitOutcome(ctx, latest)
		}
		if next.letter != nil || !mayHaveFailed(next.job) {
			return *next, nil
		}
		// The job has no waiting dead letter, so it may have been redriven.
		latest = *next
		candidates = redrivesOf(next.id)
	}
}

// firstKnown returns the record of the first of these jobs that a node knows, or else nil. Outcomes expire, so a later
// redrive may be known although an earlier one is not.
func (c *Client) firstKnown(ctx context.Context, ids []string) (*record, error) {
	for _, id := range ids {
		found, err := c.read(ctx, id)
		if err != nil {
			return nil, err
		}
		if found.job != nil || found.letter != nil {
			return &found, nil
		}
	}
	return nil, nil
}

// read returns the record of one job.
func (c *Client) read(ctx context.Context, id string) (record, error) {
	job, err := c.show(ctx, id)
	if err != nil {
		return record{}, err
	}
	found := record{id: id, job: job}
	if job != nil && !mayHaveFailed(job) {
		return found, nil
	}

	letter, err := c.showLetter(ctx, id)
	for _, pause := range deadLetterPauses {
		if letter != nil || err != nil || job == nil {
			break
		}
		sleep(ctx, pause)
		letter, err = c.showLetter(ctx, id)
	}
	// A user who may not read the dead letter still learns of the failure.
	if err != nil && !hasCode(err, "NOPERM") {
		return record{}, err
	}
	if !hasEnded(letter) {
		found.letter = letter
	}
	return found, nil
}

// awaitOutcome reads a job again if it is `acked`. That state does not say how the job has ended, and lasts only until
// its holders have confirmed that.
func (c *Client) awaitOutcome(ctx context.Context, latest record) (record, error) {
	if latest.job.text("state") != "acked" || latest.job.has("ended") || !sleep(ctx, firstPause) {
		return latest, nil
	}
	job, err := c.show(ctx, latest.id)
	return record{id: latest.id, job: job}, err
}

func (c *Client) showLetter(ctx context.Context, id string) (fields, error) {
	return c.show(ctx, deriveID(id, "dead-letter"))
}

// show asks the master for a job, and then all nodes. Only one node knows that a job is queued or running.
func (c *Client) show(ctx context.Context, id string) (fields, error) {
	reply, err := c.ask(ctx, "SHOW", id, "WORKER", "HISTORY")
	if err != nil {
		return nil, err
	}
	best := fieldsOf(reply)
	if isConclusive(best) {
		return best, nil
	}

	others, err := c.ask(ctx, "SENTINEL", "SENTINELS", masterName)
	if err != nil {
		return nil, err
	}
	nodes := addressesOf(list(others))
	answers := make(chan fields, len(nodes))
	for _, node := range nodes {
		go func() {
			// Another holder answers for a node that fails. A late reply is awaited, which keeps its connection open.
			reply, _ := c.send(ctx, route{via: c.node(node), awaitsReply: true}, "SHOW", id, "WORKER", "HISTORY")
			answers <- fieldsOf(reply)
		}()
	}
	for range nodes {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case answer := <-answers:
			if isConclusive(answer) {
				return answer, nil
			}
			if !isReplica(best) {
				best = answer
			}
		}
	}
	if !isReplica(best) {
		return nil, nil
	}
	return best, nil
}

func isConclusive(job fields) bool {
	return job.has("ended") || job.text("state") == "queued" || job.number("in-flight") == 1
}

// isReplica reports false for a node that only passes on an ACKJOB or a CANCEL, which shows the job without a queue.
func isReplica(job fields) bool { return job.has("queue") }

func mayHaveFailed(job fields) bool {
	return job.text("ended") == "dead" || job.text("state") == "acked"
}

func (r record) status() Status {
	switch {
	case r.letter != nil:
		return statusOfLetter(r.letter)
	case r.job.has("ended"):
		return Status{State: finalState(r.job.text("ended"))}
	case r.job == nil || hasEnded(r.job):
		return Status{State: Unknown}
	}
	return statusOfUnfinished(r.job)
}

func statusOfLetter(letter fields) Status {
	attempts, _ := strconv.Atoi(fieldsOf(letter["dead-letter"]).text("deliveries"))
	return Status{State: Failed, Attempt: attempts, Error: errorOfLetter(letter)}
}

func statusOfUnfinished(job fields) Status {
	failures := len(list(job["history"]))
	status := Status{State: Waiting, Attempt: failures, Progress: job.text("progress"), Error: job.text("last-error")}
	// The numbers in a history include snoozes, so they are used only once it may have dropped entries.
	if failures >= maxHistory {
		status.Attempt = int(lastFailure(job).number("attempt"))
	}
	isActive := job.text("state") == "active"
	switch {
	case job.number("in-flight") == 1:
		status.State = Running
		status.Attempt++
	case job.has("prepared"):
		status.State = Prepared
	case isActive && failures > 0:
		status.State = Retrying
	case isActive && (job.has("after") || job.number("delay") > 0 || job.number("additional-deliveries") > 0):
		status.State = Delayed
	}
	return status
}

// redrivesOf returns the IDs that the next redrives of a job get.
func redrivesOf(id string) (ids []string) {
	for range maxUnknownRedrives {
		id = deriveID(deriveID(id, "dead-letter"), "move")
		ids = append(ids, id)
	}
	return ids
}

// deriveID computes the ID that the server gives to a job's dead letter, or to a job that is moved or redriven.
func deriveID(id, cause string) string {
	node, _ := hex.DecodeString(id[2:10])
	random, _ := base64.URLEncoding.DecodeString(urlSafe.Replace(id[11:35]))
	ttl, _ := hex.DecodeString(id[36:])
	hash := sha256.Sum256(slices.Concat([]byte("disque/derive\x00"), node, random, ttl, []byte(cause+"\x00")))
	suffix := "-ffff"
	if runsAtMostOnce(id) {
		suffix = "-fffe"
	}
	return id[:11] + base64.StdEncoding.EncodeToString(hash[:18]) + suffix
}
