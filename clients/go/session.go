package disque

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// A session is one call of Run. It fetches jobs for the free slots.
//
// Each open GETJOB reserves a slot for every job that it may return, so no job is leased that cannot start.
type session struct {
	client     *Client
	settings   settings
	logger     *slog.Logger
	middleware []Middleware
	finalHooks map[string]finalHook

	// fetching ends when the worker stops.
	fetching     context.Context
	stopFetching context.CancelFunc
	// jobs ends after the grace period.
	jobs     context.Context
	stopJobs context.CancelCauseFunc
	// reporting ends when Run returns.
	reporting context.Context
	end       context.CancelFunc

	// idle is closed once the worker has stopped, and all slots are free.
	idle       chan struct{}
	isInOutage atomic.Bool

	mutex   sync.Mutex
	planner *planner
	// free counts the slots that are neither used nor reserved.
	free       int
	deliveries map[string]*delivery
	stuck      int
	allStuck   *time.Timer
	isIdle     bool
	err        error
}

func newSession(ctx context.Context, w *Worker) *session {
	s := &session{
		client:     w.client,
		settings:   w.settings,
		logger:     w.settings.logger,
		middleware: w.middleware,
		finalHooks: w.finalHooks,
		idle:       make(chan struct{}),
		planner:    newPlanner(w.queues, w.settings.concurrency),
		free:       w.settings.concurrency,
		deliveries: map[string]*delivery{},
	}
	s.fetching, s.stopFetching = context.WithCancel(ctx)
	s.reporting, s.end = context.WithCancel(context.WithoutCancel(ctx))
	s.jobs, s.stopJobs = context.WithCancelCause(s.reporting)
	return s
}

// update changes the state under the lock, and then sends the requests that have become possible.
func (s *session) update(change func()) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	change()

	if s.fetching.Err() != nil {
		if s.free == s.settings.concurrency && !s.isIdle {
			s.isIdle = true
			close(s.idle)
		}
		return
	}
	for s.free > 0 {
		next := s.planner.next(s.free)
		if next == nil {
			return
		}
		s.free -= next.count
		go s.fetch(next)
	}
}

// start gives a job its slot, and runs it. The caller has the lock.
func (s *session) start(source *source, job *Job) {
	// After a lost lease, this worker may get a job that it is still running.
	if earlier := s.deliveries[job.ID]; earlier != nil && earlier.takeOver(job) {
		return
	}
	started := &delivery{session: s, queue: source.queue, job: job, token: job.Token, began: time.Now()}
	job.delivery, job.client = started, s.client
	job.Partition = partitionOf(source.name, job.Queue)
	s.deliveries[job.ID] = started
	s.free--
	source.occupy(job, started.began)
	go func() {
		defer s.update(func() { s.release(source, started) })
		started.run()
	}()
}

// release frees the slot of a job that has been reported. The caller has the lock.
func (s *session) release(source *source, ended *delivery) {
	// A retry of the job may have begun already.
	if s.deliveries[ended.job.ID] == ended {
		delete(s.deliveries, ended.job.ID)
	}
	s.free++
	source.release(ended.began, s.settings.longJob)
}

// countStuck adds to the number of stuck jobs, and ends the session if they fill all slots for the grace period.
func (s *session) countStuck(change int) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.allStuck != nil {
		s.allStuck.Stop()
	}
	s.stuck += change
	if s.stuck == s.settings.concurrency {
		s.allStuck = time.AfterFunc(s.settings.grace, func() { s.update(func() { s.fail(ErrStuck) }) })
	}
}

// fail stops the worker with an error. The caller has the lock.
func (s *session) fail(err error) {
	s.err = errors.Join(s.err, err)
	s.stopFetching()
}

func (s *session) failure() error {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.err
}

func (s *session) hasStuckJobs() bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.stuck > 0
}

func (s *session) awaitIdle(limit time.Duration) bool {
	select {
	case <-s.idle:
		return true
	case <-time.After(limit):
		return false
	}
}
