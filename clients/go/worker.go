package disque

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

// windDown is the time that jobs get to return and be reported, after the grace period has ended their contexts.
const windDown = 5 * time.Second

// A Worker fetches jobs and runs each in a goroutine. Give it its functions, and then call [Worker.Run].
type Worker struct {
	client   *Client
	settings settings

	mutex      sync.Mutex
	queues     []*queue
	middleware []Middleware
	schedules  []*schedule
	outboxes   []*Outbox
	// finalHooks has the hooks of OnFinalFailure, by the name of the queue.
	finalHooks map[string]finalHook
	// err collects the mistakes in the setup, which Run returns.
	err       error
	isRunning bool
}

// A Middleware wraps the function of a job, which it runs by calling next. The worker acts on the error that the
// middleware returns, so one that swallows an error acknowledges the job. A panic in the function arrives as an error.
type Middleware func(ctx context.Context, job *Job, next func(context.Context) error) error

// A queue is a task or a plain queue that a worker serves.
type queue struct {
	name     string
	isTask   bool
	settings settings
	// perform returns the result to store, which may be nil.
	perform func(context.Context, *Job) ([]byte, error)
}

// NewWorker returns a worker that uses the client's connections.
// It takes the options [Concurrency], [Grace], [TimeLimit], [DeployWindow] and [Logger].
func NewWorker(client *Client, options ...Option) *Worker {
	w := &Worker{client: client, finalHooks: map[string]finalHook{}}
	if client == nil {
		w.client, w.err = &Client{}, errors.New("disque: the client of a worker is nil")
		return w
	}
	w.settings = settings{concurrency: defaultConcurrency, grace: defaultGrace, deployWindow: defaultDeployWindow}
	w.settings.logger, w.settings.longJob = client.settings.logger, defaultLongJob
	w.settings.shortageLimit = defaultShortageLimit
	w.err = w.settings.apply(forWorker, options)
	return w
}

// Handle makes the worker run the task's jobs with this function. Returning nil acknowledges the job, even after its
// context has ended. An error or a panic fails the attempt, unless [GiveUp], [TryAgain] or [Snooze] say otherwise.
//
// A job whose data does not fit, or has an unknown field, waits for the [DeployWindow] and is then dead-lettered.
// Missing fields keep their zero values.
func (t *Task[Data, Result]) Handle(worker *Worker, function func(context.Context, Data) (Result, error)) {
	name := t.queueAt(worker.client)
	perform := func(ctx context.Context, job *Job) ([]byte, error) {
		data, isBarrier, err := readData[Data](ctx, name, job)
		if isBarrier || err != nil {
			return nil, err
		}
		result, err := function(ctx, data)
		if err != nil {
			return nil, err
		}
		stored, err := encodeResult(result, job.format)
		worker.logDiscardedResult(job, err)
		return stored, nil
	}
	worker.add(&queue{name, true, t.settings, perform}, function != nil, t.err)
}

// HandleRaw makes the worker run the jobs of a plain queue, whose bodies may have any format. The function returns the
// job's result, or nil. Plain queues are served before tasks, in the order of these calls. Their jobs get no defaults,
// so a failing one is retried for a day, unless the job or the queue's policy has a limit.
//
// It takes the options [Concurrency] and [TimeLimit].
func (w *Worker) HandleRaw(name string, function func(context.Context, *Job) ([]byte, error), options ...Option) {
	chosen, err := settings{timeLimit: -1}.with(forRaw, options)
	if name == "" {
		err = errors.New("disque: the name of a queue is empty")
	}
	perform := func(ctx context.Context, job *Job) ([]byte, error) {
		result, err := function(ctx, job)
		if tooLarge := checkResultSize(len(result)); err == nil && tooLarge != nil {
			w.logDiscardedResult(job, tooLarge)
			return nil, nil
		}
		return result, err
	}
	w.add(&queue{name, false, chosen, perform}, function != nil, err)
}

// Use wraps all jobs in a middleware. The first one is the outermost.
func (w *Worker) Use(middleware Middleware) {
	w.change(func() error {
		w.middleware = append(w.middleware, middleware)
		return require(middleware != nil, "disque: a middleware is nil")
	})
}

func (w *Worker) add(added *queue, hasFunction bool, err error) {
	w.change(func() error {
		isTaken := slices.ContainsFunc(w.queues, func(other *queue) bool { return other.name == added.name })
		w.queues = append(w.queues, added)
		return errors.Join(err,
			require(hasFunction, "disque: the function for %s is nil", added.name),
			require(!isTaken, "disque: %s has two functions", added.name))
	})
}

// change alters the setup. It panics while the worker runs, because Run could no longer return the mistake.
func (w *Worker) change(alter func() error) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if w.isRunning {
		panic("disque: a worker must be set up before Run is called")
	}
	w.err = errors.Join(w.err, alter())
}

func (w *Worker) logDiscardedResult(job *Job, err error) {
	if err != nil {
		w.settings.logger.Warn("job is acknowledged without its result", "id", job.ID, "queue", job.Queue, "error", err)
	}
}

// Run fetches and runs jobs until ctx ends. Running jobs then get the [Grace] period, on contexts that have only the
// values of ctx. After that their contexts end, and those that fail return to their queues without using up an attempt.
// Run installs no signal handler, so pass it the context of [os/signal.NotifyContext].
//
// It returns nil after such a stop, and keeps trying through an outage. It returns an error for a mistake in the setup,
// a refused schedule, a wrong password, a missing permission or a closed client, and [ErrStuck] if jobs do not stop.
func (w *Worker) Run(ctx context.Context) error {
	if err := w.begin(); err != nil {
		return err
	}
	defer func() {
		w.mutex.Lock()
		defer w.mutex.Unlock()
		w.isRunning = false
	}()
	s := newSession(ctx, w)
	defer s.end()
	defer w.sendOutboxes(s.fetching)()
	options, schedules := w.declarations()
	s.declareFirst(options)
	s.update(func() {})
	s.declare(schedules)
	for sleep(s.fetching, declareInterval) {
		s.declare(slices.Concat(options, schedules))
	}
	s.update(func() {})

	failure := s.failure()
	if errors.Is(failure, ErrStuck) || s.awaitIdle(w.settings.grace) {
		return failure
	}
	s.stopJobs(ErrShutdown)
	if s.awaitIdle(windDown) {
		return failure
	}
	if s.hasStuckJobs() {
		return errors.Join(failure, ErrStuck)
	}
	// The process may exit as soon as Run returns, so the reports that are given up must be logged first.
	s.end()
	s.awaitIdle(2 * silenceLimit)
	return failure
}

func (w *Worker) begin() error {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if err := w.checkSetup(); err != nil {
		return err
	}
	for _, outbox := range w.outboxes {
		if err := outbox.checkSender(); err != nil {
			return err
		}
	}
	if w.isRunning {
		return errors.New("disque: the worker is running already")
	}
	w.isRunning = true
	return nil
}

// checkSetup needs the lock.
func (w *Worker) checkSetup() error {
	if w.err != nil {
		return w.err
	}
	if len(w.queues) == 0 {
		return errors.New("disque: the worker has no function; call Handle or HandleRaw before Run")
	}
	for name := range w.finalHooks {
		if w.task(name) == nil {
			return fmt.Errorf("disque: %s has a hook, but no function; call Handle too", name)
		}
	}
	for _, declared := range w.schedules {
		if w.task(declared.queue) == nil {
			return fmt.Errorf("disque: %s has a schedule, but no function; call Handle too", declared.queue)
		}
	}
	return checkPartitions(w.queues)
}

// task returns the task with this queue, or nil.
func (w *Worker) task(name string) *queue {
	for _, queue := range w.queues {
		if queue.isTask && queue.name == name {
			return queue
		}
	}
	return nil
}
