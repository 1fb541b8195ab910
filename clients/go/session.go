package disque

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
)

// fetchTimeout is the TIMEOUT of GETJOB, and so the time that an idle worker takes to stop.
const fetchTimeout = time.Second

// A session is one call of Run. It fetches jobs for the free slots.
//
// Each open GETJOB reserves a slot for every job that it may return, so no job is leased that cannot start. A queue is
// in at most one open GETJOB. There are several only if a queue was at its limit when the first was sent.
type session struct {
	client     *Client
	settings   settings
	logger     *slog.Logger
	middleware []Middleware
	// fetching ends when the worker stops, jobs after the grace period, and reporting when Run returns.
	fetching, jobs, reporting context.Context
	stopFetching, end         context.CancelFunc
	stopJobs                  context.CancelCauseFunc
	// idle is closed once the worker has stopped, and all slots are free.
	idle chan struct{}

	mutex sync.Mutex
	// plain keeps its order, and tasks rotates.
	plain, tasks []*source
	free         int
	deliveries   map[string]*delivery
	suspects     []*suspect
	stuck        int
	allStuck     *time.Timer
	// skipsLimited is set after a queue's concurrency has limited a GETJOB that came back full.
	skipsLimited bool
	isInOutage   bool
	isIdle       bool
	err          error
}

// A source is a queue with its state in one session.
type source struct {
	*queue
	running     int
	isRequested bool
}

// A request is one GETJOB.
type request struct {
	sources []*source
	count   int
	// isLimited says that count is below the free slots, because of a queue's concurrency.
	isLimited bool
	blocks    bool
}

func newSession(ctx context.Context, w *Worker) *session {
	s := &session{
		client: w.client, settings: w.settings, logger: w.settings.logger, middleware: w.middleware,
		free: w.settings.concurrency, deliveries: map[string]*delivery{}, idle: make(chan struct{}),
	}
	s.fetching, s.stopFetching = context.WithCancel(ctx)
	s.reporting, s.end = context.WithCancel(context.WithoutCancel(ctx))
	s.jobs, s.stopJobs = context.WithCancelCause(s.reporting)
	for _, queue := range w.queues {
		if queue.isTask {
			s.tasks = append(s.tasks, &source{queue: queue})
		} else {
			s.plain = append(s.plain, &source{queue: queue})
		}
	}
	return s
}

// update changes the state under the lock, and then sends the requests that have become possible.
func (s *session) update(change func()) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	change()
	for s.fetching.Err() == nil && s.free > 0 && !s.isPaused() {
		next := s.plan()
		if next == nil {
			return
		}
		go s.fetch(next)
	}
	if s.fetching.Err() != nil && s.free == s.settings.concurrency && !s.isIdle {
		s.isIdle = true
		close(s.idle)
	}
}

// plan reserves the slots for the next request. It returns nil if no queue needs one.
func (s *session) plan() *request {
	// A queue with a low limit would make the worker fetch all jobs one by one, so every other request leaves it out.
	next := &request{count: s.free, blocks: !s.skipsLimited}
	for _, source := range slices.Concat(s.plain, s.tasks) {
		room := s.free
		if limit := source.settings.concurrency; limit > 0 {
			room = min(room, limit-source.running)
		}
		if !source.isRequested && room > 0 && (room == s.free || next.blocks) {
			next.sources, next.count, source.isRequested = append(next.sources, source), min(next.count, room), true
		}
	}
	s.skipsLimited = false
	switch {
	case next.sources == nil && next.blocks:
		return nil
	case next.sources == nil:
		return s.plan()
	}
	next.isLimited = next.count < s.free
	s.free -= next.count
	return next
}

func (s *session) fetch(request *request) {
	jobs, err := s.getJobs(request)
	s.update(func() {
		s.free += request.count
		s.skipsLimited = s.skipsLimited || request.isLimited && len(jobs) == request.count
		for _, source := range request.sources {
			source.isRequested = false
		}
		for _, job := range jobs {
			at := slices.IndexFunc(request.sources, func(source *source) bool { return source.name == job.Queue })
			s.start(request.sources[at], job)
		}
		if err != nil && s.fetching.Err() == nil {
			s.fail(err)
		}
	})
}

// getJobs keeps trying through an outage. After a stop it still awaits a reply, so that its jobs can be returned.
func (s *session) getJobs(request *request) (jobs []*Job, err error) {
	words := []any{"NOHANG"}
	if request.blocks {
		words = []any{"TIMEOUT", fetchTimeout.Milliseconds()}
	}
	words = append(words, "COUNT", request.count, "WITHCOUNTERS", "WITHATTRS", "WITHTOKEN", "WITHATTEMPT", "FROM")
	for _, source := range request.sources {
		words = append(words, source.name)
	}
	// The server reads `FROM pattern NAME` as a pattern, unless a third word follows.
	if len(request.sources) == 2 && strings.EqualFold(request.sources[0].name, "pattern") {
		words = append(words, request.sources[1].name)
	}
	// A node refuses a blocking GETJOB with FULL or OOM while a quota or its memory is used up.
	isRepeatable := func(err error) bool { return isTemporary(err) || hasCode(err, "FULL", "OOM") }
	err = s.client.retry(s.fetching, func() error {
		rows, err := s.client.send(s.fetching, route{via: s.client.master, blocks: fetchTimeout, awaitsReply: true}, "GETJOB", words...)
		if s.fetching.Err() == nil && (err == nil || isRepeatable(err)) {
			s.logOutage(err)
		}
		for _, row := range list(rows) {
			jobs = append(jobs, jobOf(list(row)))
		}
		return err
	}, isRepeatable)
	return jobs, err
}

// logOutage logs the first failure of an outage, and its end.
func (s *session) logOutage(err error) {
	s.mutex.Lock()
	wasInOutage := s.isInOutage
	s.isInOutage = err != nil
	s.mutex.Unlock()
	if err != nil && !wasInOutage {
		s.logger.Warn("cannot fetch jobs, and keeps trying", "error", err)
	} else if err == nil && wasInOutage {
		s.logger.Info("fetching jobs again")
	}
}

// start gives a job its slot. The caller has the lock.
func (s *session) start(source *source, job *Job) {
	// After a lost lease, this worker may get a job that it is still running.
	if earlier := s.deliveries[job.ID]; earlier != nil && earlier.takeOver(job) {
		return
	}
	// The task that was served last goes to the end of the line.
	if at := slices.Index(s.tasks, source); at >= 0 {
		s.tasks = append(slices.Delete(s.tasks, at, at+1), source)
	}
	started := &delivery{session: s, queue: source.queue, job: job, token: job.Token, began: time.Now()}
	s.deliveries[job.ID] = started
	s.free--
	source.running++
	go func() {
		defer s.update(func() {
			if s.deliveries[job.ID] == started {
				delete(s.deliveries, job.ID)
			}
			s.suspects = slices.DeleteFunc(s.suspects, func(suspect *suspect) bool { return suspect.delivery == started })
			s.free++
			source.running--
		})
		started.run()
	}()
}

// countStuck adds to the number of stuck jobs, and ends the session if they fill all slots for the grace period.
func (s *session) countStuck(change int) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.allStuck != nil {
		s.allStuck.Stop()
	}
	if s.stuck += change; s.stuck == s.settings.concurrency {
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
