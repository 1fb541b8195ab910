package disque

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"
)

// finalHookLimit is how long a worker waits for a hook of OnFinalFailure.
const finalHookLimit = 30 * time.Second

// A finalHook is a hook of OnFinalFailure that decodes the job's data itself.
type finalHook func(ctx context.Context, job *Job, failure error) error

// OnFinalFailure makes the worker call the hook after it has dead-lettered a job of the task, as to mark an order as
// failed. The hook gets the job's data and the error of its last attempt, and [JobFrom] works on its context.
//
// It runs outside the middlewares, has 30 seconds, and is never repeated. Its error or panic is only logged. It also
// runs for a callback whose member has failed. It does not run if the data does not fit, or if the server
// dead-letters the job by itself, as after a lost machine.
func (t *Task[Data, Result]) OnFinalFailure(worker *Worker, hook func(ctx context.Context, data Data, failure error) error) {
	name := t.queueAt(worker.client)
	worker.change(func() error {
		isTaken := worker.finalHooks[name] != nil
		worker.finalHooks[name] = func(ctx context.Context, job *Job, failure error) error {
			data, isBarrier, err := dataOf[Data](name, job.Body)
			if err := cmp.Or(checkFormat(job), err); err != nil || isBarrier {
				return err
			}
			return hook(ctx, data, failure)
		}
		return errors.Join(
			require(hook != nil, "disque: the hook for %s is nil", name),
			require(!isTaken, "disque: %s has two hooks for its final failure", name))
	})
}

// run waits for the hook until its limit, or the end of ctx.
func (hook finalHook) run(ctx context.Context, logger *slog.Logger, job *Job, failure error) {
	ctx, cancel := context.WithTimeout(withJob(ctx, job), finalHookLimit)
	defer cancel()
	// The channel carries a text, because reading an error runs the application's code, which may panic.
	problems := make(chan string, 1)
	go func() {
		defer close(problems)
		hasReturned := false
		defer func() {
			if !hasReturned {
				problems <- panicOf(recover()).Error()
			}
		}()
		if err := hook(ctx, job, failure); err != nil {
			problems <- err.Error()
		}
		hasReturned = true
	}()

	var problem string
	select {
	case problem = <-problems:
	case <-ctx.Done():
		problem = fmt.Sprint("it has not returned in time: ", ctx.Err())
	}
	if problem != "" {
		logger.Error("the hook for the final failure has failed", "id", job.ID, "queue", job.Queue, "error", problem)
	}
}
