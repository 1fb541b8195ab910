package disque

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// A State says where a job is in its life.
type State string

// The states of a job.
const (
	Prepared  State = "prepared"  // It awaits the commit of another language's producer.
	Delayed   State = "delayed"   // It is not due yet, or is snoozed.
	Waiting   State = "waiting"   // It waits for a worker.
	Running   State = "running"   // A worker has it.
	Retrying  State = "retrying"  // It is in its backoff.
	Succeeded State = "succeeded" // It was acknowledged.
	Failed    State = "failed"    // It was dead-lettered or purged.
	Cancelled State = "cancelled" // It was cancelled or replaced.
	Expired   State = "expired"   // Its TTL has ended.
	Unknown   State = "unknown"   // No node knows it, as when it has ended longer ago than its Keep.
)

// A Status is what the cluster knows about a job.
type Status struct {
	State State
	// Attempt counts the attempts that have begun. It is 0 once a job has ended, unless the job has a dead letter.
	Attempt int
	// Progress is the text of [Job.Progress] in the running attempt.
	Progress string
	// Error is the text of the last failure.
	Error string
	// Batch is nil unless the job is a callback.
	Batch *Batch
	// Why is nil unless the job waits.
	Why *Why
}

// A Why is the server's answer to what holds a job back. docs/operations/troubleshooting.md lists the reasons.
type Why struct {
	// Reason is a word such as "pause", "limit" or "no-worker".
	Reason string
	// On names the job, the queue or the limit that the job waits for, or is "".
	On string
	// Until is the end of the wait, or zero if that is not known.
	Until time.Time
	// Text says the same in a sentence for people.
	Text string
}

// A finding is what the cluster knows about a job, or about the latest job that redrives have made of it.
type finding struct {
	id     string
	status Status
	// isKnown says that a node has the job or its outcome. It has no meaning if the state is Failed.
	isKnown      bool
	isUnfinished bool
	// result is what is stored as the job's result, and reason why the job has ended.
	result, reason string
	// queue is empty if the server does not show it.
	queue string
	// successor is empty if the job has none.
	successor string
	// deadSince is the ctime of the job's dead letter, or 0 if it has none.
	deadSince int64
}

// A Handle refers to one job of a task. After a redrive of the job's dead letter, it refers to the new job.
type Handle[Result any] struct {
	client *Client
	id     string
	// queue is that of the job, or of its task if the job's partition is not known.
	queue   string
	timeout time.Duration
	// task is the queue that the job must belong to, if the application has supplied its ID.
	task string
}

// ID returns the job's ID, which is safe in a URL. [Task.Find] turns it into a handle again.
func (h *Handle[Result]) ID() string { return h.id }

// Status returns the job's present state. That of a text that is no job ID is [Unknown].
func (h *Handle[Result]) Status(ctx context.Context) (Status, error) {
	if capture := h.client.capture; capture != nil {
		return capture.status(h.id), capture.check(ctx)
	}
	latest, err := h.latest(ctx, h.id)
	if hasCode(err, "PARTIAL") {
		return Status{State: Unknown}, nil
	}
	if err != nil {
		return Status{}, err
	}
	if err := h.refuseOtherTask(latest); err != nil {
		return Status{}, err
	}
	return latest.status, nil
}

// Cancel ends the job, and reports whether it is now cancelled. It is too late for a job that has succeeded or
// failed, or was replaced.
// The context of a running job ends with [ErrCancelled].
func (h *Handle[Result]) Cancel(ctx context.Context) (isCancelled bool, err error) {
	if capture := h.client.capture; capture != nil {
		return capture.cancel(ctx, h.id)
	}
	if !jobID.MatchString(h.id) {
		return false, nil
	}
	err = h.client.produce(ctx, h.timeout, func(ctx context.Context) error {
		count, err := h.client.ask(ctx, "CANCEL", h.id)
		if isCancelled = count == int64(1); isCancelled || err != nil {
			return err
		}
		// A node without a replica passes the command on, and counts nothing.
		latest, err := h.client.lookUp(ctx, h.id)
		if hasCode(err, "PARTIAL") {
			// The command is on its way to the silent node, but the job does not count as cancelled yet.
			return nil
		}
		if err != nil || !latest.isUnfinished {
			isCancelled = err == nil && latest.reason == "cancelled"
			return err
		}
		_, err = h.client.ask(ctx, "CANCEL", latest.id)
		isCancelled = err == nil
		return err
	})
	return isCancelled, err
}

// Result waits until the job has ended or ctx ends, also through an outage, and returns what its function has returned.
// If there is no result, the error is a [*FailedError], or wraps [ErrNoResult] or [ErrResultExpired].
func (h *Handle[Result]) Result(ctx context.Context) (result Result, err error) {
	if capture := h.client.capture; capture != nil {
		stored, err := capture.resultOf(ctx, h.id)
		if err != nil {
			return result, err
		}
		return decodeResult[Result](stored)
	}
	if !jobID.MatchString(h.id) {
		return result, fmt.Errorf("%w: %q is no job ID", ErrResultExpired, h.id)
	}
	if err := h.checkTask(ctx); err != nil && ctx.Err() == nil {
		return result, err
	}
	for id := h.id; ; {
		outcome, err := h.awaitEnd(ctx, id)
		if err != nil {
			return result, err
		}
		switch reason, stored := text(item(outcome, 2)), item(outcome, 3); {
		case reason == "distributed":
			// The queues of a topic have their own copies, each with its own result.
			return result, nil
		case reason == "acknowledged" && stored == nil:
			return result, h.explainMissingResult(ctx, id)
		case reason == "acknowledged":
			if err := decodeData([]byte(text(stored)), &result); err != nil {
				return result, fmt.Errorf("disque: the result of job %s: %w", h.id, err)
			}
			return result, nil
		case reason != "" && reason != "dead":
			return result, &FailedError{ID: h.id, State: finalState(reason)}
		}
		latest, err := h.latest(ctx, id)
		switch status := latest.status; {
		case err != nil && !isTemporary(err):
			return result, err
		case err != nil || latest.id == id && latest.isKnown && status.State != Failed:
			sleep(ctx, longestPause)
		case latest.id != id && status.State != Failed:
			id = latest.id
		case status.State == Failed || item(outcome, 2) == "dead":
			return result, &FailedError{h.id, Failed, status.Error}
		default:
			return result, fmt.Errorf("%w: %s", ErrResultExpired, h.id)
		}
	}
}

// checkTask is like refuseOtherTask, for a job that this user can look up. It lasts through an outage.
func (h *Handle[Result]) checkTask(ctx context.Context) error {
	if h.task == "" {
		return nil
	}
	latest, err := h.client.lookUp(ctx, h.id)
	if isTemporary(err) && !hasCode(err, "PARTIAL") {
		return unsent(ctx, err)
	}
	return h.refuseOtherTask(latest)
}

// refuseOtherTask returns an error if the job's queue is neither that of the task, nor one of its partitions.
func (h *Handle[Result]) refuseOtherTask(job finding) error {
	return require(h.task == "" || job.queue == "" || strings.HasPrefix(job.queue+"/", h.task+"/"),
		"disque: job %s belongs to another task than %s; use Find of that task", h.id, h.task)
}

// awaitEnd returns the row of WAITJOB once the job has ended, or is unknown.
func (h *Handle[Result]) awaitEnd(ctx context.Context, id string) (row any, err error) {
	row, err = h.client.waits.await(ctx, id)
	if err != nil && ctx.Err() != nil {
		return nil, fmt.Errorf("disque: waiting for job %s: %w", h.id, ctx.Err())
	}
	return row, err
}

func (h *Handle[Result]) explainMissingResult(ctx context.Context, id string) error {
	latest, _ := h.latest(ctx, id)
	if reason, isMarker := strings.CutPrefix(latest.result, noResult); isMarker {
		return fmt.Errorf("%w: %s", ErrNoResult, reason)
	}
	return fmt.Errorf("%w, or was evicted at maxmemory", ErrNoResult)
}

func (h *Handle[Result]) latest(ctx context.Context, id string) (latest finding, err error) {
	if !jobID.MatchString(id) {
		return finding{id: id, status: Status{State: Unknown}}, nil
	}
	err = h.client.produce(ctx, h.timeout, func(ctx context.Context) (err error) {
		latest, err = h.client.lookUp(ctx, id)
		return err
	})
	return latest, err
}

// finalState translates the reason for which a job has ended.
func finalState(reason string) State {
	switch reason {
	case "acknowledged", "distributed":
		return Succeeded
	case "cancelled", "replaced":
		return Cancelled
	case "expired":
		return Expired
	}
	return Failed
}
