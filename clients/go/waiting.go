package disque

// This file lets any number of calls wait for the ends of jobs on a few connections.
//
// A job cannot join a WAITJOB that is already open. So there are several levels, each with at most one open WAITJOB ANY
// and half the timeout of the level before. A job that no level names takes the first free level at once, together with
// all jobs that only later levels name. Long waits thus gather in the first level, and a new call waits at most for the
// short timeout of the last.
//
// A cluster finds that no node knows a job only after most of a second of one WAITJOB, and that does not end a WAITJOB
// ANY. So audits, which are WAITJOBs without ANY, name each job soon after it has joined, and again if it waits long.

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
	// New jobs gather for firstAuditDelay, in which many end, and then share an audit of firstAuditTimeout.
	firstAuditDelay, firstAuditTimeout = 250 * time.Millisecond, time.Second
	maxFirstAudits                     = int(firstAuditTimeout / firstAuditDelay)
	// restPerJob is the pause of a level for each job that it has named. Without it, a steady stream of ends would keep
	// the node busy with sending all the other jobs back.
	restPerJob = 10 * time.Microsecond
)

// A levelSet has a bit for each level.
type levelSet uint

// waits has the jobs whose ends a client's callers await.
type waits struct {
	client      *Client
	firstAudits lane

	mutex sync.Mutex
	jobs  map[string]*wait
	// unnamed has the jobs that no open level names.
	unnamed    map[*wait]struct{}
	open       levelSet
	isAuditing bool
	// unaudited has the jobs for the next first audit, and isGathering says that one is planned.
	unaudited   map[*wait]struct{}
	isGathering bool
}

// A wait is one job with its callers. The lock of waits guards it until done is closed.
type wait struct {
	id      string
	began   time.Time
	callers int
	namedBy levelSet
	done    chan struct{}
	// row is that of WAITJOB. It stays nil if the shared command was refused.
	row any
}

func newWaits(client *Client) *waits {
	return &waits{
		client: client, firstAudits: make(lane, maxFirstAudits),
		jobs: map[string]*wait{}, unnamed: map[*wait]struct{}{}, unaudited: map[*wait]struct{}{},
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
		w.unnamed[joined] = struct{}{}
		w.openLevel()
		w.planFirstAudit(joined)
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
	delete(w.unnamed, job)
	delete(w.unaudited, job)
	return true
}

// openLevel starts the first free level if a job needs one. The caller has the lock.
func (w *waits) openLevel() {
	level := bits.TrailingZeros(^uint(w.open))
	if len(w.unnamed) == 0 || level == waitLevels {
		return
	}
	own := levelSet(1) << level
	earlier := own - 1
	var named []*wait
	for _, job := range w.jobs {
		if job.namedBy&earlier == 0 {
			job.namedBy |= own
			named = append(named, job)
		}
	}
	clear(w.unnamed)
	w.open |= own
	go func() {
		w.ask(named, waitTimeout>>level, "ANY")
		w.closeLevel(own, named)
	}()
}

func (w *waits) closeLevel(own levelSet, named []*wait) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	w.open &^= own
	for _, job := range named {
		job.namedBy &^= own
		if job.namedBy == 0 && w.jobs[job.id] == job {
			w.unnamed[job] = struct{}{}
		}
	}
	w.openLevel()
}

// ask sends one WAITJOB for these jobs, and wakes the callers of those that are no longer open.
func (w *waits) ask(named []*wait, timeout time.Duration, options ...any) {
	words := append([]any{"TIMEOUT", timeout.Milliseconds()}, options...)
	for _, job := range named {
		words = append(words, job.id)
	}
	client := w.client
	reply, err := client.send(context.Background(), route{blocks: timeout}, "WAITJOB", words...)
	if isTemporary(err) {
		sleep(client.dialer.open, longestPause/2)
		return
	}
	rows := list(reply)
	if len(rows) != len(named) {
		rows = nil
	}
	if w.finish(named, rows) > 0 && !errors.Is(err, ErrClosed) {
		w.auditIfDue(named)
		if rest := restPerJob * time.Duration(len(named)); rest >= time.Millisecond {
			sleep(client.dialer.open, rest)
		}
	}
}

// finish passes the rows to the callers, and returns how many jobs are no longer open. Without rows, that is all.
func (w *waits) finish(named []*wait, rows []any) (count int) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	for index, job := range named {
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

// planFirstAudit adds a new job to the next audit. The caller has the lock.
func (w *waits) planFirstAudit(job *wait) {
	w.unaudited[job] = struct{}{}
	if !w.isGathering {
		w.isGathering = true
		go w.runFirstAudit()
	}
}

func (w *waits) runFirstAudit() {
	open := w.client.dialer.open
	if !sleep(open, firstAuditDelay) || w.firstAudits.enter(open) != nil {
		return
	}
	defer w.firstAudits.leave()
	w.mutex.Lock()
	named := slices.Collect(maps.Keys(w.unaudited))
	clear(w.unaudited)
	w.isGathering = false
	w.mutex.Unlock()
	if len(named) > 0 {
		w.ask(named, firstAuditTimeout)
	}
}

// auditIfDue audits the jobs that have waited long. While other jobs keep ending, no level lasts long enough to find a
// job that has become unknown, or for which the first audit was too short.
func (w *waits) auditIfDue(named []*wait) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if w.isAuditing {
		return
	}
	var old []*wait
	threshold := time.Now().Add(-waitTimeout)
	for _, job := range named {
		if job.began.Before(threshold) && w.jobs[job.id] == job {
			old = append(old, job)
		}
	}
	if len(old) == 0 {
		return
	}
	w.isAuditing = true
	go func() {
		w.ask(old, waitTimeout)
		w.mutex.Lock()
		defer w.mutex.Unlock()
		w.isAuditing = false
	}()
}
