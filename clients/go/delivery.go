package disque

import (
	"context"
	"fmt"
	"reflect"
	"runtime/debug"
	"sync"
	"time"
)

// stuckAfter is the time after the end of its context from which a running job counts as stuck.
const stuckAfter = time.Second

// A delivery is a job in a worker, from its fetch until it is acknowledged or returned.
type delivery struct {
	*session
	queue *queue
	job   *Job
	// began is the time of the fetch.
	began time.Time

	tokenMutex  sync.Mutex
	token       int64
	isReturning bool
}

// takeOver continues with a second delivery of the job, which then need not run beside the first. It reports false if
// the first has failed or is given back, so that the second is a regular retry.
func (d *delivery) takeOver(again *Job) bool {
	d.tokenMutex.Lock()
	defer d.tokenMutex.Unlock()
	if !d.isReturning {
		d.token = again.Token
	}
	return !d.isReturning
}

// refuseTakeOver must precede a NACK, after which the job may arrive again at once.
func (d *delivery) refuseTakeOver() {
	d.tokenMutex.Lock()
	defer d.tokenMutex.Unlock()
	d.isReturning = true
}

func (d *delivery) currentToken() int64 {
	d.tokenMutex.Lock()
	defer d.tokenMutex.Unlock()
	return d.token
}

func (d *delivery) run() {
	// A job that runs at most once cannot return to its queue, so it gets the grace period.
	if d.fetching.Err() != nil && !runsAtMostOnce(d.job.ID) {
		d.giveBack()
		return
	}
	ctx, abort := context.WithCancelCause(withJob(d.jobs, d.job))
	defer abort(nil)
	stopRenewing := d.keepLease(abort)
	if limit := d.queue.timeLimit(&d.settings); limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, limit, ErrTimeLimit)
		defer cancel()
	}
	stopWatching := d.watchForStuck(ctx)

	var result []byte
	var failed *failure
	hasReturned := false
	// This is deferred so that it also follows runtime.Goexit.
	defer func() {
		if !hasReturned {
			failed = failureOf(panicOf(recover()), context.Cause(ctx))
		}
		stopWatching()
		// The renewals go on while the server lacks room for a successor.
		successor := d.successorToSend(failed)
		if successor != nil {
			failed = d.chain(result, successor)
		}
		stopRenewing()
		if successor == nil || failed != nil {
			d.report(result, failed)
		}
	}()
	// The check is outside the middlewares, so that none can acknowledge a callback that has not run.
	err := d.checkBatch(ctx)
	if err == nil {
		err = d.queue.run(ctx, d.job, d.middleware, &result)
	}
	if err != nil {
		failed = failureOf(err, context.Cause(ctx))
	} else if context.Cause(ctx) == ErrShutdown {
		// The function may have left its work unfinished.
		failed = failureOf(ErrShutdown, ErrShutdown)
	}
	hasReturned = true
}

// timeLimit returns the limit of the queue, or else that of its worker.
func (q *queue) timeLimit(worker *settings) time.Duration {
	if limit := q.settings.timeLimit; limit >= 0 {
		return limit
	}
	return worker.timeLimit
}

// run runs the job's function inside these middlewares. A panic becomes an error for the next outer one.
func (q *queue) run(ctx context.Context, job *Job, middleware []Middleware, result *[]byte) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = panicOf(value)
		}
	}()
	if len(middleware) > 0 {
		return middleware[0](ctx, job, func(ctx context.Context) error { return q.run(ctx, job, middleware[1:], result) })
	}
	hasSucceeded := false
	job.next.open()
	defer func() { job.next.close(hasSucceeded || context.Cause(ctx) == ErrCancelled) }()
	*result, err = q.perform(ctx, job)
	hasSucceeded = err == nil
	return err
}

// panicOf describes a recovered value with the present stack. The value is nil after runtime.Goexit.
func panicOf(value any) error {
	if value == nil {
		return fmt.Errorf("runtime.Goexit was called\n%s", debug.Stack())
	}
	return fmt.Errorf("panic: %v\n%s", withoutFields(value), debug.Stack())
}

// withoutFields replaces a composite value that does not describe itself with the name of its type, as the runtime
// does for a panic. Its fields may be secrets, such as the headers of a request.
func withoutFields(value any) any {
	switch value.(type) {
	case error, fmt.Stringer:
		return value
	}
	switch reflect.TypeOf(value).Kind() {
	case reflect.Struct, reflect.Pointer, reflect.Map, reflect.Slice, reflect.Array:
		return fmt.Sprintf("a value of type %T", value)
	default:
		return value
	}
}

// watchForStuck logs and counts the job if it runs on after ctx has ended, until the returned function is called.
func (d *delivery) watchForStuck(ctx context.Context) (stop func()) {
	returned := make(chan struct{})
	forget := context.AfterFunc(ctx, func() {
		select {
		case <-returned:
		case <-time.After(stuckAfter):
			d.logger.Error("job ignores the end of its context, and keeps its slot and its lease",
				"id", d.job.ID, "queue", d.job.Queue, "cause", context.Cause(ctx))
			d.countStuck(1)
			<-returned
			d.countStuck(-1)
		}
	})
	return func() {
		forget()
		close(returned)
	}
}
