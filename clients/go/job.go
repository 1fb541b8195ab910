package disque

import (
	"context"
	"sync/atomic"
)

const maxProgressBytes = 1024

// A Job describes one attempt to the function that runs it.
type Job struct {
	// ID is the same in every attempt, so it can serve to make a function idempotent.
	ID    string
	Queue string
	// Partition is the key of the job's [Partition], or "" if it has none.
	Partition string
	// Body is the job's payload. For a task, that is the JSON of its data.
	Body []byte
	// Attempt is 1 plus the number of failed attempts.
	Attempt int
	// Token is a fencing token, which is higher in each later delivery of the job.
	Token      int64
	Attributes map[string]string

	// format is 0 for a job without the marker of tasks.
	format int64
	// batchFailure is the reason why a callback must not run, or "".
	batchFailure string
	// uncounted is the number of earlier deliveries that have not failed.
	uncounted int64
	progress  atomic.Pointer[string]
	next      successorSlot
	// client is nil outside a worker and Task.Perform.
	client *Client
	// delivery is nil outside a worker.
	delivery *delivery
	// maxAttempts is nil until it is known.
	maxAttempts atomic.Pointer[int]
}

type jobKey struct{}

// JobFrom returns the job that a function runs, from its context. For any other context it returns an empty job, so a
// test can call the function directly.
func JobFrom(ctx context.Context) *Job {
	if job, ok := ctx.Value(jobKey{}).(*Job); ok {
		return job
	}
	return &Job{}
}

func withJob(ctx context.Context, job *Job) context.Context {
	return context.WithValue(ctx, jobKey{}, job)
}

// MaxAttempts returns the attempt whose failure dead-letters the job, or 0 if there is no limit. It goes by the job, the
// task and the queue's policy. The first call asks the server, for which the user needs +@inspect.
func (j *Job) MaxAttempts(ctx context.Context) (int, error) {
	if known := j.maxAttempts.Load(); known != nil {
		return *known, nil
	}
	if j.delivery == nil {
		return 0, nil
	}
	attempts, err := j.delivery.askForMaxAttempts(ctx)
	if err == nil {
		j.maxAttempts.Store(&attempts)
	}
	return attempts, err
}

// Progress sets a text of up to 1,024 bytes, which [Handle.Status] and the dashboard show until the attempt ends.
// It does not wait: the worker sends the latest text within half a second.
func (j *Job) Progress(text string) { j.progress.Store(new(truncate(text, maxProgressBytes))) }

// jobOf reads a row of GETJOB.
func jobOf(row []any) *Job {
	named := fieldsOf(row[3:])
	job := &Job{
		Queue: text(row[0]), ID: text(row[1]), Body: []byte(text(row[2])),
		Attempt: int(named.number("attempt")), Token: named.number("token"),
		format: named.number("task-format"), uncounted: named.number("additional-deliveries"),
		batchFailure: named.text("batch-failure"),
	}
	for pairs := list(named["attributes"]); len(pairs) >= 2; pairs = pairs[2:] {
		if job.Attributes == nil {
			job.Attributes = map[string]string{}
		}
		job.Attributes[text(pairs[0])] = text(pairs[1])
	}
	return job
}
