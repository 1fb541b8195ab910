package disque

// This file keeps the cluster's schedules in line with those that a running worker declares. Setting an identical
// schedule changes nothing, so any number of workers may do that at once.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"
)

const (
	// reconcileInterval is the time between two rounds, and idleInterval that for a worker whose tasks have no schedules.
	reconcileInterval, idleInterval = 5 * time.Second, time.Minute
	// confirmAfter is the pause after a change of owner. The former one may have renewed its record at the same moment.
	confirmAfter = 500 * time.Millisecond
)

// errCannotList ends the rounds of a user who may not list schedules.
var errCannotList = errors.New("the schedules cannot be listed")

// A role says what a worker may do to the schedules of a queue in one round.
type role int

const (
	// undecided is the role while the owner's record cannot be used.
	undecided role = iota
	follower
	owner
	newOwner
)

// A reconciler manages the schedules of one task.
type reconciler struct {
	client   *Client
	logger   *slog.Logger
	queue    string
	declared []*schedule
	// ownership is nil if this user may not read or write the owner's record.
	ownership *ownership
	// hasStarted says that a round has succeeded. Only before that does an undecided worker change schedules.
	hasStarted bool
	// applied has, by name, what was last sent together with the definition that the server has made of it.
	applied map[string]string
	// paused says which schedules were paused when they were last listed. A restored one is paused again.
	paused map[string]bool
	// toPause has the restored schedules for which that has yet to succeed.
	toPause map[string]bool
}

func newReconcilers(w *Worker) (reconcilers []*reconciler) {
	for _, task := range w.queues {
		if !task.isTask {
			continue
		}
		declared := slices.DeleteFunc(slices.Clone(w.schedules), func(s *schedule) bool { return s.queue != task.name })
		reconcilers = append(reconcilers, &reconciler{
			client: w.client, logger: w.settings.logger, queue: task.name, declared: declared,
			ownership: newOwnership(w.client, task.name, versionOf(declared)),
			applied:   map[string]string{}, paused: map[string]bool{}, toPause: map[string]bool{},
		})
	}
	return reconcilers
}

// keepSchedules runs rounds until the worker stops. It stops the worker if the server refuses a schedule at the start.
func (s *session) keepSchedules(reconcilers []*reconciler) {
	hasSchedules := slices.ContainsFunc(reconcilers, func(r *reconciler) bool { return len(r.declared) > 0 })
	hasStarted, wasFailing := false, false
	for len(reconcilers) > 0 {
		pause, err := reconcileAll(s.fetching, s.client, reconcilers)
		switch {
		case s.fetching.Err() != nil || errors.Is(err, errCannotList):
			return
		case err == nil:
			hasStarted = true
		case hasSchedules && !hasStarted && isPermanent(err):
			s.update(func() { s.fail(err) })
			return
		case hasSchedules && !wasFailing:
			s.logger.Warn("cannot set the schedules, and keeps trying", "error", err)
		}
		wasFailing = err != nil
		if !sleep(s.fetching, pause) {
			return
		}
	}
}

// isPermanent reports whether a later round would meet the same refusal.
func isPermanent(err error) bool { return hasCode(err, "ERR", "NOPERM") && !isTemporary(err) }

// reconcileAll runs one round, and returns the pause until the next.
func reconcileAll(ctx context.Context, client *Client, reconcilers []*reconciler) (pause time.Duration, err error) {
	// The list is read before the records, because a new owner writes its record before its schedules.
	all, err := client.administer(ctx, "CRON", "LIST")
	if hasCode(err, "NOPERM") {
		return reconcileInterval, setBlindly(ctx, reconcilers)
	} else if err != nil {
		for _, r := range reconcilers {
			r.noteOutage()
		}
		return reconcileInterval, err
	}

	listed := map[string]map[string]fields{}
	for _, row := range list(all) {
		found := fieldsOf(row)
		if name, queue := found.text("name"), found.text("queue"); strings.HasPrefix(name, schedulePrefix) {
			if listed[queue] == nil {
				listed[queue] = map[string]fields{}
			}
			listed[queue][name] = found
		}
	}
	pause = idleInterval
	for _, r := range reconcilers {
		own, failure := r.reconcile(ctx, listed[r.queue])
		if failure != nil {
			r.noteOutage()
			own = reconcileInterval
		} else {
			r.hasStarted = true
		}
		pause, err = min(pause, own), errors.Join(err, failure)
	}
	return pause, err
}

// setBlindly sets the schedules of a user who may not list them, once.
func setBlindly(ctx context.Context, reconcilers []*reconciler) error {
	for _, r := range reconcilers {
		if r.hasStarted {
			continue
		}
		if err := r.set(ctx, r.declared, nil); err != nil {
			return err
		}
	}
	return errCannotList
}

func (r *reconciler) noteOutage() {
	if r.ownership != nil {
		r.ownership.noteOutage()
	}
}

// reconcile gets the task's schedules in the cluster by name, and returns the pause until the next round.
func (r *reconciler) reconcile(ctx context.Context, listed map[string]fields) (time.Duration, error) {
	if len(r.declared) == 0 && len(listed) == 0 {
		return idleInterval, nil
	}
	for name, found := range listed {
		r.paused[name] = found.text("state") == "paused"
	}
	role, err := r.findRole(ctx)
	switch {
	case err != nil || role == follower:
		return reconcileInterval, err
	case role == undecided && len(r.declared) == 0:
		return idleInterval, nil
	case role == undecided && r.hasStarted:
		return reconcileInterval, r.restoreMissing(ctx, listed)
	}

	pause := reconcileInterval
	if role == newOwner {
		clear(r.applied)
		pause = confirmAfter
	}
	if err := r.set(ctx, r.declared, listed); err != nil {
		return pause, err
	}
	if err := r.deleteUndeclared(ctx, listed); err != nil {
		return pause, err
	}
	if len(r.declared) == 0 {
		return pause, r.ownership.release(ctx)
	}
	return pause, nil
}

// findRole reads the owner's record, and renews or takes it if this version is to own the schedules.
func (r *reconciler) findRole(ctx context.Context) (role, error) {
	if r.ownership == nil {
		return undecided, nil
	}
	role, err := r.lead(ctx)
	switch {
	case isPermanent(err):
		r.ownership = nil
		if len(r.declared) > 0 {
			r.logger.Warn("the schedules are set only when a worker starts", "queue", r.queue, "error", err)
		}
		return undecided, nil
	case hasCode(err, "NOREPL") || isReply(err) && !isTemporary(err):
		// The server cannot store the record at present.
		return undecided, nil
	}
	return role, err
}

func (r *reconciler) lead(ctx context.Context) (role, error) {
	o := r.ownership
	if err := o.read(ctx); err != nil {
		return undecided, err
	}
	previous := o.owner
	// Programs from before Task.Schedule serve the periodic tasks of other languages, and must not delete those. So a
	// worker without schedules cleans up only after a Go worker, or after an interrupted cleanup.
	mayCleanUp := previous != nil && (strings.HasPrefix(*previous, goVersionPrefix) || *previous == emptyVersion)
	if o.version == emptyVersion && !mayCleanUp {
		return undecided, nil
	}
	if !o.mayLead() {
		return follower, nil
	}
	if err := o.claim(ctx); err != nil {
		return undecided, err
	}
	if previous != nil && *previous != o.version {
		return newOwner, nil
	}
	return owner, nil
}

// restoreMissing changes no schedule that exists, so that two undecided versions do not undo each other's.
func (r *reconciler) restoreMissing(ctx context.Context, listed map[string]fields) error {
	if r.ownership == nil || r.ownership.hasNewerOwner() {
		return nil
	}
	missing := slices.DeleteFunc(slices.Clone(r.declared), func(s *schedule) bool { return listed[s.name] != nil })
	return r.set(ctx, missing, listed)
}

// set sends those of the schedules that are missing or differ.
func (r *reconciler) set(ctx context.Context, schedules []*schedule, listed map[string]fields) error {
	for _, wanted := range schedules {
		if err := r.store(ctx, wanted.name, wanted.words(wanted.job.withMarkedDefaults()), listed[wanted.name]); err != nil {
			return fmt.Errorf("%w (in the schedule %s)", err, wanted.name)
		}
	}
	return nil
}

func (r *reconciler) store(ctx context.Context, name string, words []any, found fields) error {
	if found == nil && r.paused[name] {
		r.toPause[name] = true
	}
	if found == nil || r.applied[name] != fingerprint(words, found) {
		if _, err := r.client.administer(ctx, "CRON", words...); err != nil {
			return err
		}
		// If this fails, the next round sets the schedule again.
		stored, _ := r.client.administer(ctx, "CRON", "GET", name)
		r.applied[name] = fingerprint(words, fieldsOf(stored))
	}
	if r.toPause[name] {
		if _, err := r.client.administer(ctx, "CRON", "PAUSE", name); err != nil {
			return err
		}
		delete(r.toPause, name)
	}
	return nil
}

// fingerprint describes a command and the schedule that it has made, without the fields that change by themselves.
func fingerprint(words []any, stored fields) string {
	definition := maps.Clone(stored)
	for _, changing := range []string{"state", "next-run", "last-run", "last-job"} {
		delete(definition, changing)
	}
	return fmt.Sprintf("%#v %#v", words, definition)
}

func (r *reconciler) deleteUndeclared(ctx context.Context, listed map[string]fields) error {
	for name := range listed {
		if slices.ContainsFunc(r.declared, func(s *schedule) bool { return s.name == name }) {
			continue
		}
		// A user may be allowed only to list schedules.
		if _, err := r.client.administer(ctx, "CRON", "DEL", name); err != nil && !isPermanent(err) {
			return err
		}
	}
	return nil
}

// administer sends a command that may wait for other nodes, once. The next round makes up for a failure.
func (c *Client) administer(ctx context.Context, command string, arguments ...any) (any, error) {
	return c.send(ctx, route{blocks: defaultEnqueueTimeout}, command, arguments...)
}
