package disque

// This file tells the server the options and the schedules of a worker's tasks. The server applies them, and decides
// between the versions of an application in a deploy.

import (
	"fmt"
	"strings"
	"time"
)

// declareInterval is the time between two repetitions, which show the server that this version still runs.
const declareInterval = 5 * time.Second

// A declaration is a DECLARE or a CRON DECLARE for one task.
type declaration struct {
	queue, command string
	arguments      []any
	// schedules has the names of those that it declares.
	schedules                           []string
	wasAccepted, isFailing, isForbidden bool
}

// declarations returns two for each task. One without schedules makes the server delete those of earlier versions.
func (w *Worker) declarations() (options, schedules []*declaration) {
	for _, task := range w.queues {
		if task.isTask {
			options, schedules = append(options, w.optionsOf(task)), append(schedules, w.schedulesOf(task))
		}
	}
	return options, schedules
}

func (w *Worker) optionsOf(task *queue) *declaration {
	words := task.declared().appendRules([]any{task.name})
	if task.settings.isPartitioned {
		words = append(words, "FAIR")
	}
	// The server then leaves it to a worker to dead-letter a callback whose member has failed.
	if w.finalHooks[task.name] != nil {
		words = append(words, "FAILUREHOOK")
	}
	return &declaration{queue: task.name, command: "DECLARE", arguments: words}
}

// declared returns the options that the task gives to the jobs of other producers. Only a producer can make a job run
// at most once, so a single attempt stands for a lease of 0.
func (q *queue) declared() *settings {
	declared := q.settings
	if declared.runsAtMostOnce() {
		declared.lease, declared.maxAttempts = nil, new(1)
	}
	return &declared
}

func (w *Worker) schedulesOf(task *queue) *declaration {
	d := &declaration{queue: task.name, command: "CRON", arguments: []any{"DECLARE", task.name}}
	for _, each := range w.schedules {
		if each.queue == task.name {
			words := each.words()
			d.arguments = append(append(d.arguments, each.timing.name, len(words)), words...)
			d.schedules = append(d.schedules, each.name)
		}
	}
	return d
}

// declareFirst precedes the first fetch. It lasts through an outage, in which no job could be fetched either.
func (s *session) declareFirst(declarations []*declaration) {
	s.client.retry(s.fetching, func() error {
		outage := s.declare(declarations)
		if outage != nil {
			s.logOutage(outage)
		}
		return outage
	}, isOutage)
}

// declare sends each declaration once, unless an outage ends the round. It stops the worker if the server refuses a
// schedule for good, and has never accepted it.
func (s *session) declare(declarations []*declaration) (outage error) {
	for _, d := range declarations {
		if d.isForbidden {
			continue
		}
		_, err := s.client.administer(s.fetching, d.command, d.arguments...)
		switch {
		case s.fetching.Err() != nil:
			return nil
		case err == nil:
			d.wasAccepted = true
		case isOutage(err):
			return err
		case d.schedules != nil && !d.wasAccepted && hasCode(err, "ERR", "NOPERM"):
			s.update(func() { s.fail(fmt.Errorf("%w (in the schedule %s)", err, strings.Join(d.schedules, " or "))) })
			return nil
		case d.command == "CRON" && d.schedules == nil && hasCode(err, "NOPERM"):
			// A worker without schedules needs no permission for them.
			d.isForbidden = true
		case isReply(err) && !d.isFailing:
			s.logger.Warn("cannot declare the task, and keeps trying", "queue", d.queue, "command", d.command, "error", err)
		}
		d.isFailing = err != nil
	}
	return nil
}

// isOutage leaves out a node whose disk fails, because that still delivers jobs.
func isOutage(err error) bool { return isTemporary(err) && !hasCode(err, "MISCONF", "IOERR") }
