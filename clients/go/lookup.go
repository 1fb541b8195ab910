package disque

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"regexp"
	"slices"
	"strings"
	"time"
)

// maxUnknownRedrives ends the search for a job's redrives, once no node knows so many in a row.
const maxUnknownRedrives = 3

// A dead letter is added just after its job has ended, so a look for it is repeated after these pauses.
var deadLetterPauses = []time.Duration{20 * time.Millisecond, 200 * time.Millisecond}

var jobID = regexp.MustCompile(`^D-[0-9a-f]{8}-[\w+/-]{24}-[0-9a-f]{4}$`)

// A record has the replies to SHOW for a job, and for its dead letter while that waits. Either may be nil.
type record struct {
	id          string
	job, letter fields
}

// follow returns the record of a job, or of the latest job that redrives have made of it.
func (c *Client) follow(ctx context.Context, id string) (record, error) {
	latest := record{id: id}
	for unknown := 0; unknown <= maxUnknownRedrives; unknown++ {
		job, err := c.show(ctx, id)
		if err != nil || job != nil && job.text("ended") != "dead" && job.text("state") != "acked" {
			return record{id: id, job: job}, err
		}
		if job != nil {
			latest, unknown = record{id: id, job: job}, 0
		}
		letter, err := c.showLetter(ctx, id, job != nil)
		if err != nil || letter != nil && !hasEnded(letter) {
			return record{id, job, letter}, err
		}
		id = deriveID(deriveID(id, "dead-letter"), "move")
	}
	// `acked` does not say how a job has ended, and lasts only until its holders have confirmed that.
	if latest.job.text("state") == "acked" && !latest.job.has("ended") && sleep(ctx, firstPause) {
		job, err := c.show(ctx, latest.id)
		return record{id: latest.id, job: job}, err
	}
	return latest, nil
}

// showLetter returns the dead letter of a job. A user who may not read that still learns of the failure.
func (c *Client) showLetter(ctx context.Context, id string, isExpected bool) (fields, error) {
	for pauses := deadLetterPauses; ; pauses = pauses[1:] {
		letter, err := c.show(ctx, deriveID(id, "dead-letter"))
		if hasCode(err, "NOPERM") {
			return nil, nil
		}
		if letter != nil || err != nil || !isExpected || len(pauses) == 0 {
			return letter, err
		}
		sleep(ctx, pauses[0])
	}
}

// show asks the master for a job, and then all nodes. Only one node knows that a job is queued or running.
func (c *Client) show(ctx context.Context, id string) (fields, error) {
	reply, err := c.ask(ctx, "SHOW", id, "WORKER", "HISTORY")
	job := fieldsOf(reply)
	if err != nil || isConclusive(job) {
		return job, err
	}
	others, err := c.ask(ctx, "SENTINEL", "SENTINELS", masterName)
	if err != nil {
		return nil, err
	}
	nodes := addressesOf(list(others))
	answers := make(chan fields, len(nodes))
	for _, node := range nodes {
		go func() {
			// Another holder answers for a node that fails.
			reply, _ := c.send(ctx, route{via: c.node(node)}, "SHOW", id, "WORKER", "HISTORY")
			answers <- fieldsOf(reply)
		}()
	}
	for range nodes {
		if answer := <-answers; isConclusive(answer) {
			return answer, nil
		} else if !job.has("queue") && answer.has("queue") {
			job = answer
		}
	}
	// A node that only passes on an ACKJOB or a CANCEL shows the job without a queue.
	if !job.has("queue") {
		job = nil
	}
	return job, ctx.Err()
}

func isConclusive(job fields) bool {
	return job.has("ended") || job.text("state") == "queued" || job.number("in-flight") == 1
}

func hasEnded(job fields) bool { return job.text("state") == "done" || job.text("state") == "acked" }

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

// runsAtMostOnce reads the lowest bit of a job's ID.
func runsAtMostOnce(id string) bool { return strings.Contains("02468ace", id[len(id)-1:]) }
