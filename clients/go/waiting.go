package disque

// This file lets any number of calls wait for the ends of jobs on a few connections.
//
// One WAITJOB ANY can wait for many jobs, but no job can be added to it once it is sent. So there are several levels.
// Each has at most one WAITJOB ANY pending, with half the timeout of the level before. For example:
//
//  1. A call waits for job a. Level 0 is free, and sends WAITJOB ANY a, for 2 s.
//  2. A call waits for job b. Level 0 is busy, so level 1 sends WAITJOB ANY b, for 1 s.
//  3. Level 0 times out. Its next command covers a and b, so level 1 is free again after its own timeout.
//
// Long waits thus collect in level 0. If all levels are busy, a new call waits only for the short timeout of the last.
//
// WAITJOB ANY does not return for a job that no node knows. Only a WAITJOB without ANY does, after most of a second.
// Such an existence check covers each job soon after its first call, and again if it waits long.

import (
	"context"
	"errors"
	"maps"
	"math/bits"
	"slices"
	"sync"
	"time"
)

const (
	// waitTimeout is the longest TIMEOUT of WAITJOB.
	waitTimeout = 2 * time.Second
	waitLevels  = 8
	// firstCheckDelay is how long new jobs are collected for one existence check. Many end meanwhile, and need none.
	firstCheckDelay = 250 * time.Millisecond
	// firstCheckTimeout is the TIMEOUT of that check.
	firstCheckTimeout = time.Second
	// maxFirstChecks is how many such checks overlap if each runs to its timeout.
	maxFirstChecks = int(firstCheckTimeout / firstCheckDelay)
	// restPerJob is how long a level pauses after a reply, for each job in it. A reply lists the open jobs too, so
	// without the pause a steady stream of ends would keep the node busy with those.
	restPerJob = 10 * time.Microsecond
)

// A levelSet has a bit for each level.
type levelSet uint

// waits has the jobs whose ends a client's callers await.
type waits struct {
	client      *Client
	firstChecks lane

	mutex sync.Mutex
	jobs  map[string]*wait
	// uncovered has the jobs that are in the command of no level.
	uncovered map[*wait]struct{}
	// busy has the levels whose command is pending.
	busy levelSet
	// unchecked has the jobs that await their first existence check.
	unchecked      map[*wait]struct{}
	isCheckPlanned bool
	isRechecking   bool
}

// A wait is one job with its callers. The lock of waits guards it until done is closed.
type wait struct {
	id        string
	began     time.Time
	callers   int
	coveredBy levelSet
	done      chan struct{}
	// row is the job's entry in the reply of WAITJOB. It stays nil if the shared command was refused.
	row any
}

func newWaits(client *Client) *waits {
	return &waits{
		client: client, firstChecks: make(lane, maxFirstChecks),
		jobs: map[string]*wait{}, uncovered: map[*wait]struct{}{}, unchecked: map[*wait]struct{}{},
	}
}

// await returns the row of WAITJOB once the job has ended, or is unknown. It keeps trying through an outage.
func (w *waits) await(ctx context.Context, id string) (row any, err error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	joined := w.join(id)
	defer w.leave(joined)
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-joined.done:
	}
	if joined.row != nil {
		return joined.row, nil
	}
	// The refusal may be due to the other jobs, as when their results together are too large for one reply.
	return w.awaitAlone(ctx, id)
}

func (w *waits) awaitAlone(ctx context.Context, id string) (row any, err error) {
	client := w.client
	route := route{blocks: waitTimeout}
	for err == nil && (row == nil || isOpen(row)) {
		err = client.retry(ctx, func() error {
			rows, err := client.sendIn(ctx, client.loneWaits, route, "WAITJOB", "TIMEOUT", waitTimeout.Milliseconds(), id)
			row = item(rows, 0)
			return err
		}, isTemporary)
	}
	return row, err
}

func isOpen(row any) bool { return item(row, 1) == "open" }

func (w *waits) join(id string) *wait {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	joined := w.jobs[id]
	if joined == nil {
		joined = &wait{id: id, began: time.Now(), done: make(chan struct{})}
		w.jobs[id] = joined
		w.uncovered[joined] = struct{}{}
		w.openLevel()
		w.planFirstCheck(joined)
	}
	joined.callers++
	return joined
}

func (w *waits) leave(left *wait) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	left.callers--
	if left.callers == 0 {
		w.remove(left)
	}
}

// remove reports whether the job was still awaited. The caller has the lock.
func (w *waits) remove(job *wait) bool {
	if w.jobs[job.id] != job {
		return false
	}
	delete(w.jobs, job.id)
	delete(w.uncovered, job)
	delete(w.unchecked, job)
	return true
}

// openLevel sends the command of the first free level, if a job is uncovered. The command has all jobs that no earlier
// level covers. The caller has the lock.
func (w *waits) openLevel() {
	level := bits.TrailingZeros(^uint(w.busy))
	if len(w.uncovered) == 0 || level == waitLevels {
		return
	}
	own := levelSet(1) << level
	earlier := own - 1
	var jobs []*wait
	for _, job := range w.jobs {
		if job.coveredBy&earlier == 0 {
			job.coveredBy |= own
			jobs = append(jobs, job)
		}
	}
	clear(w.uncovered)
	w.busy |= own
	go func() {
		w.ask(jobs, waitTimeout>>level, "ANY")
		w.closeLevel(own, jobs)
	}()
}

// closeLevel frees a level after its reply, and covers its remaining jobs again.
func (w *waits) closeLevel(own levelSet, jobs []*wait) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	w.busy &^= own
	for _, job := range jobs {
		job.coveredBy &^= own
		if job.coveredBy == 0 && w.jobs[job.id] == job {
			w.uncovered[job] = struct{}{}
		}
	}
	w.openLevel()
}

// ask sends one WAITJOB for these jobs, and wakes the callers of those that are no longer open.
func (w *waits) ask(jobs []*wait, timeout time.Duration, options ...any) {
	words := append([]any{"TIMEOUT", timeout.Milliseconds()}, options...)
	for _, job := range jobs {
		words = append(words, job.id)
	}
	client := w.client
	reply, err := client.send(context.Background(), route{blocks: timeout}, "WAITJOB", words...)
	if isTemporary(err) {
		sleep(client.dialer.open, longestPause/2)
		return
	}
	rows := list(reply)
	if len(rows) != len(jobs) {
		rows = nil
	}
	if w.finish(jobs, rows) > 0 && !errors.Is(err, ErrClosed) {
		w.recheckOldJobs(jobs)
		if rest := restPerJob * time.Duration(len(jobs)); rest >= time.Millisecond {
			sleep(client.dialer.open, rest)
		}
	}
}

// finish passes the rows to the callers, and returns how many jobs are no longer open. If the command was refused,
// rows is nil, and all callers are woken to ask alone.
func (w *waits) finish(jobs []*wait, rows []any) (count int) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	for index, job := range jobs {
		row := item(rows, index)
		if isOpen(row) {
			continue
		}
		count++
		if w.remove(job) {
			job.row = row
			close(job.done)
		}
	}
	return count
}

// planFirstCheck adds a new job to the next existence check. The caller has the lock.
func (w *waits) planFirstCheck(job *wait) {
	w.unchecked[job] = struct{}{}
	if !w.isCheckPlanned {
		w.isCheckPlanned = true
		go w.runFirstCheck()
	}
}

func (w *waits) runFirstCheck() {
	untilClosed := w.client.dialer.open
	if !sleep(untilClosed, firstCheckDelay) || w.firstChecks.enter(untilClosed) != nil {
		return
	}
	defer w.firstChecks.leave()
	w.mutex.Lock()
	jobs := slices.Collect(maps.Keys(w.unchecked))
	clear(w.unchecked)
	w.isCheckPlanned = false
	w.mutex.Unlock()
	if len(jobs) > 0 {
		w.ask(jobs, firstCheckTimeout)
	}
}

// recheckOldJobs repeats the existence check for the jobs that have waited long. While other jobs keep ending, no
// level's command lasts long enough to find a job that has become unknown, or whose first check was too short.
func (w *waits) recheckOldJobs(jobs []*wait) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if w.isRechecking {
		return
	}
	var old []*wait
	threshold := time.Now().Add(-waitTimeout)
	for _, job := range jobs {
		if job.began.Before(threshold) && w.jobs[job.id] == job {
			old = append(old, job)
		}
	}
	if len(old) == 0 {
		return
	}
	w.isRechecking = true
	go func() {
		w.ask(old, waitTimeout)
		w.mutex.Lock()
		defer w.mutex.Unlock()
		w.isRechecking = false
	}()
}
