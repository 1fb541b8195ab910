package disque

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"
)

const (
	// schedulePrefix begins the names that the server gives to the schedules of a task.
	schedulePrefix = "disque-task:"
	// frequentBackoff is the default of a schedule that ticks more than once an hour. A job that waits for a retry
	// holds up its ticks.
	frequentBackoff = "1s..1m"
)

// timing holds the options of a schedule.
type timing struct {
	name, cron, zone string
	every            time.Duration
	missed           MissedTicks
	overlaps         bool
}

// atMostHourly matches a macro such as @daily, and five fields with a single minute.
var atMostHourly = regexp.MustCompile(`^\s*(@|\d+(\s+\S+){4}\s*$)`)

func (t timing) isFrequent() bool { return t.every < time.Hour && !atMostHourly.MatchString(t.cron) }

// Cron makes a schedule tick at the times of an expression such as "0 9 * * mon-fri" or "@daily".
func Cron(expression string) Option {
	return Option{"Cron", forSchedule, require(expression != "", "it is empty"), func(s *settings) { s.timing.cron = expression }}
}

// Every makes a schedule tick at an interval. That follows the clock, so ten minutes tick at 0, 10, 20… past the hour.
func Every(interval time.Duration) Option {
	err := cmp.Or(checkDuration(interval), require(interval != 0, "it must be above 0"))
	return Option{"Every", forSchedule, err, func(s *settings) { s.timing.every = interval }}
}

// TimeZone gives a schedule a zone such as "Europe/Berlin", instead of UTC.
func TimeZone(name string) Option {
	return Option{"TimeZone", forSchedule, require(name != "", "it is empty"), func(s *settings) { s.timing.zone = name }}
}

// ScheduleName tells several schedules of one task apart.
func ScheduleName(name string) Option {
	return Option{"ScheduleName", forSchedule, require(name != "", "it is empty"), func(s *settings) { s.timing.name = name }}
}

// Overlap makes a schedule add a job even if its previous one is unfinished. By default, it skips that tick.
func Overlap() Option {
	return Option{"Overlap", forSchedule, nil, func(s *settings) { s.timing.overlaps = true }}
}

// MissedTicks says how many jobs make up for the ticks that an outage of the cluster has missed.
type MissedTicks string

// The values of [Missed].
const (
	MissedOne  MissedTicks = "one"  // One job makes up for all of them. This is the default.
	MissedAll  MissedTicks = "all"  // Each tick gets its job. Without [Overlap], they run in order.
	MissedSkip MissedTicks = "skip" // None does.
)

// Missed says what a schedule does about the ticks that an outage has missed.
func Missed(ticks MissedTicks) Option {
	err := require(ticks == MissedOne || ticks == MissedAll || ticks == MissedSkip, "%q is not one, all or skip", ticks)
	return Option{"Missed", forSchedule, err, func(s *settings) { s.timing.missed = ticks }}
}

// A schedule is a periodic job as the application declares it.
type schedule struct {
	name, queue, body string
	timing            timing
	job               settings
}

// Schedule makes the cluster add a job with this data at each tick, however many workers run. It needs the option
// [Cron] or [Every], and takes [TimeZone], [ScheduleName], [Overlap] and [Missed]. The jobs get the task's options.
//
// The worker must handle the task. While it runs, it restores the task's schedules, and deletes those that are no
// longer declared. A schedule stays in the cluster after the worker stops. All workers of the task must declare the
// same schedules, except in a deploy, where the version that has started later wins.
func (t *Task[Data, Result]) Schedule(worker *Worker, data Data, options ...Option) {
	declared, err := t.newSchedule(t.queueAt(worker.client), data, options)
	worker.change(func() error {
		if err != nil {
			return err
		}
		if slices.ContainsFunc(worker.schedules, func(other *schedule) bool { return other.name == declared.name }) {
			return fmt.Errorf("disque: two schedules of %s need a different ScheduleName each", declared.queue)
		}
		worker.schedules = append(worker.schedules, declared)
		return nil
	})
}

func (t *Task[Data, Result]) newSchedule(queue string, data Data, options []Option) (*schedule, error) {
	declared := &schedule{name: schedulePrefix + queue, queue: queue, job: t.settings}
	chosen := settings{timing: &declared.timing}
	if err := cmp.Or(t.err, chosen.apply(forSchedule, options)); err != nil {
		return nil, err
	}
	if (declared.timing.cron == "") == (declared.timing.every == 0) {
		return nil, errors.New("disque: a schedule needs either Cron or Every")
	}
	encoded, err := encodeData(t.name, data)
	if err != nil {
		return nil, err
	}
	if err := applyCostFunc(&declared.job, data); err != nil {
		return nil, err
	}
	declared.body = encodeBody(encoded)
	if declared.timing.name != "" {
		declared.name += ":" + declared.timing.name
	}
	// With a key, the server skips a tick while the previous job is unfinished. A group keeps all ticks, in order.
	if job := &declared.job; !declared.timing.overlaps {
		job.key, job.window, job.replaces, job.maxWait = declared.name, 0, false, 0
		if declared.timing.missed == MissedAll {
			if job.lease != nil && *job.lease == 0 {
				return nil, fmt.Errorf("disque: MissedAll needs a lease to keep the jobs of %s apart: add Overlap", queue)
			}
			job.key, job.group = "", cmp.Or(job.group, declared.name)
		}
	}
	return declared, nil
}

// words returns the schedule's definition in CRON DECLARE.
func (s *schedule) words() (words []any) {
	if s.timing.cron != "" {
		words = append(words, s.timing.cron)
	} else {
		words = append(words, "EVERY", milliseconds(s.timing.every))
	}
	if s.timing.zone != "" {
		words = append(words, "TZ", s.timing.zone)
	}
	words = append(words, "BODY", s.body)
	if s.timing.missed != "" {
		words = append(words, "MISSED", string(s.timing.missed))
	}
	if s.job.backoff == nil && s.timing.isFrequent() && !s.timing.overlaps {
		words = append(words, "DEFAULT", "BACKOFF", frequentBackoff)
	}
	return s.job.appendWords(words)
}
