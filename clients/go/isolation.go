package disque

import (
	"context"
	"slices"
	"time"
)

// This file runs a job alone if it may have crashed its last workers, so that its neighbours are not dead-lettered with it.
//
// A crash shows only as an expired lease, for the cause and its neighbours alike. So does a worker that was killed,
// whose jobs should not all run one by one. A job is therefore a suspect after two expired leases in a row, or after one
// if this is its last attempt.
//
// A worker starts one suspect at a time, and gives further ones back. It also stops fetching, and lets its recent jobs
// finish first. These waits are bounded, because a job may run for hours, or wait for another job of this worker. Only
// highRisk keeps two suspects apart for their whole run.

const (
	// pauseLimit is how long a suspect waits for the other jobs, and how long after its start no jobs are fetched.
	pauseLimit = 10 * time.Second
	// headStart is the time between the starts of two long suspects. It exceeds the pause, so new jobs run in between.
	headStart = 20 * time.Second
	// suspectSnooze is the time after which a suspect that was given back is offered again.
	suspectSnooze = time.Second
	isolationPoll = 20 * time.Millisecond
)

// A risk says how close a job is to being dead-lettered by crashes.
type risk int

const (
	noRisk risk = iota
	lowRisk
	// highRisk is the last attempt, after at least two expired leases in a row.
	highRisk
)

// A suspect is a job that runs alone, or waits to. The session's lock guards it.
type suspect struct {
	*delivery
	risk      risk
	isWaiting bool
}

// isolate waits until the job may start. If it reports false, the job must be given back with that delay instead.
func (d *delivery) isolate(ctx context.Context) (mayStart bool, delay time.Duration) {
	if !d.job.hasLostLease {
		return true, 0
	}
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(d.fetching, cancel)()
	if risk := d.risk(waiting); risk != noRisk {
		own := &suspect{delivery: d, risk: risk, isWaiting: true}
		// If a second suspect waited here, a crash of the first would cost it an attempt.
		if !own.takeTurn() {
			return false, suspectSnooze
		}
		d.logger.Warn("job runs alone, since it may have crashed its last worker", "id", d.job.ID, "queue", d.job.Queue)
		own.awaitOthers(waiting)
	}
	return ctx.Err() == nil && d.fetching.Err() == nil, 0
}

// risk reads the job's history. It is noRisk if this user may not inspect the job.
func (d *delivery) risk(ctx context.Context) risk {
	ctx, cancel := context.WithTimeout(ctx, defaultEnqueueTimeout)
	defer cancel()
	reply, _, _ := d.persist(ctx, "SHOW", []any{"HISTORY"})
	job, expiries := fieldsOf(reply), 0
	for _, failure := range slices.Backward(list(job["history"])) {
		if fieldsOf(failure).text("cause") != "timeout" {
			break
		}
		expiries++
	}
	switch isLast := expiries > 0 && d.isLastAttempt(ctx, job); {
	case expiries >= 2 && isLast:
		return highRisk
	case expiries >= 2 || isLast:
		return lowRisk
	}
	return noRisk
}

// takeTurn adds the suspect to the session, which stops the fetching, unless it must stay apart from another one.
func (s *suspect) takeTurn() (isFree bool) {
	s.update(func() {
		isFree = !slices.ContainsFunc(s.suspects, func(other *suspect) bool {
			return max(s.risk, other.risk) == highRisk || !other.hasRunFor(headStart)
		})
		if isFree {
			s.suspects = append(s.suspects, s)
		}
	})
	return isFree
}

// awaitOthers waits until only long jobs hold the other slots, or until the limit or the end of ctx.
func (s *suspect) awaitOthers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, pauseLimit)
	defer cancel()
	for !s.isAlone() && sleep(ctx, isolationPoll) {
	}
	s.update(func() { s.isWaiting, s.began = false, time.Now() })
	time.AfterFunc(pauseLimit, func() { s.update(func() {}) })
}

// isAlone counts slots instead of jobs, because an open GETJOB may still bring a job.
func (s *suspect) isAlone() bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	others := s.settings.concurrency - s.free - 1
	for _, other := range s.deliveries {
		if other != s.delivery && time.Since(other.began) >= pauseLimit {
			others--
		}
	}
	return others == 0
}

func (s *suspect) hasRunFor(duration time.Duration) bool {
	return !s.isWaiting && time.Since(s.began) >= duration
}

// isPaused reports whether a suspect forbids fetching. The caller has the lock.
func (s *session) isPaused() bool {
	return slices.ContainsFunc(s.suspects, func(suspect *suspect) bool { return !suspect.hasRunFor(pauseLimit) })
}
