package disque

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"strings"
)

// defaultAttempts is the server's default for tasks, which [Task.Perform] imitates.
const defaultAttempts = 14

// Perform runs one attempt of the task in a test, without a server, and returns what the function has returned. As in
// [Worker.Run], the data and the result go through JSON, the middlewares and the time limit apply, and a panic
// becomes an error. If the failure would dead-letter the job, the hook of [Task.OnFinalFailure] runs too.
//
// job chooses what [JobFrom] returns: the ID, the Attempt, the Token, the Partition and the Attributes. It may be nil.
// The default is the first attempt of a new ID. [Job.MaxAttempts] goes by the task's options.
//
// If the worker's client is that of a [Capture], the capture records the job's successor. With the ID of a recorded job,
// it also records how that job ends, and a callback gets its members. Perform those first.
func (t *Task[Data, Result]) Perform(ctx context.Context, worker *Worker, data Data, job *Job) (result Result, err error) {
	worker.mutex.Lock()
	name := t.queueAt(worker.client)
	err = worker.checkSetup()
	task, middleware, hook := worker.task(name), worker.middleware, worker.finalHooks[name]
	worker.mutex.Unlock()
	if err := cmp.Or(err, require(task != nil, "disque: the worker has no function for %s", name)); err != nil {
		return result, err
	}
	encoded, err := encodeData(t.name, data)
	if err != nil {
		return result, err
	}
	if job, err = completeJob(cmp.Or(job, &Job{}), task, encoded); err != nil {
		return result, err
	}
	job.client = worker.client
	capture := cmp.Or(worker.client.capture, &Capture{byID: map[string]*capturedJob{}})
	if err := capture.deliver(job, encoded); err != nil {
		return result, err
	}

	attempt := withJob(ctx, job)
	if limit := task.timeLimit(&worker.settings); limit > 0 {
		var cancel context.CancelFunc
		attempt, cancel = context.WithTimeoutCause(attempt, limit, ErrTimeLimit)
		defer cancel()
	}
	var stored []byte
	if err = job.failureOfBatch(); err == nil {
		err = task.run(attempt, job, middleware, &stored)
	}
	if err == nil {
		err = capture.acknowledge(job, stored)
	}
	if err == nil {
		return decodeResult[Result](stored)
	}
	if failed := failureOf(err, nil); wouldDeadLetter(job, task, failed) {
		capture.deadLetter(job.ID, failed.reason)
		if hook != nil {
			hook.run(ctx, worker.settings.logger, job, err)
		}
	}
	return result, err
}

// completeJob returns a copy of a test's job that has all the fields that a worker would give it.
func completeJob(chosen *Job, task *queue, data string) (*Job, error) {
	options := task.settings
	options.partition = chosen.Partition
	queue, err := queueOfPartition(task.name, &options)
	job := &Job{
		ID: cmp.Or(chosen.ID, madeUpID()), Queue: queue, Partition: chosen.Partition, Body: []byte(encodeBody(data)),
		Attempt: max(chosen.Attempt, 1), Token: max(chosen.Token, 1), Attributes: maps.Clone(chosen.Attributes),
	}
	job.maxAttempts.Store(new(attemptsOf(task)))
	return job, err
}

func attemptsOf(task *queue) int {
	if stated := task.declared().maxAttempts; stated != nil {
		return *stated
	}
	return defaultAttempts
}

func wouldDeadLetter(job *Job, task *queue, failed *failure) bool {
	attempts := attemptsOf(task)
	return failed.giveUp != nil || task.settings.runsAtMostOnce() || failed.snooze == nil && attempts > 0 && job.Attempt >= attempts
}

// decodeResult reads what a worker would have stored. That is nothing if a middleware has skipped the function.
func decodeResult[Result any](stored []byte) (result Result, err error) {
	if reason, isMarker := strings.CutPrefix(string(stored), noResult); isMarker {
		return result, fmt.Errorf("%w: %s", ErrNoResult, reason)
	}
	if stored != nil {
		err = decodeData(stored, &result)
	}
	return result, err
}
