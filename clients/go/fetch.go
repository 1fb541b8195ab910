package disque

import (
	"slices"
	"strings"
	"time"
)

// An entry is a queue or a pattern that a GETJOB lists.
type entry struct {
	name      string
	isPattern bool
}

func entriesOf(sources []*source) (entries []entry) {
	for _, source := range sources {
		own, partitions := entry{name: source.name}, entry{source.name + "/*", true}
		switch {
		case !source.isPartitioned():
			entries = append(entries, own)
		case source.wasPartition:
			entries = append(entries, own, partitions)
		default:
			entries = append(entries, partitions, own)
		}
	}
	return entries
}

// fetch sends a request whose slots are reserved, and starts its jobs.
func (s *session) fetch(request *request) {
	jobs, err := s.getJobs(request.entries, request.count, request.timeout)
	s.update(func() {
		s.free += request.count
		s.planner.finish(request, jobs)
		for _, job := range jobs {
			s.start(request.sourceOf(job), job)
		}
		if err != nil && s.fetching.Err() == nil {
			s.fail(err)
		}
	})
}

// getJobs keeps trying through an outage. After a stop it still awaits a reply, so that its jobs can be returned.
func (s *session) getJobs(entries []entry, count int, timeout time.Duration) ([]*Job, error) {
	route := route{blocks: timeout, awaitsReply: true}
	words := []any{"NOHANG"}
	if timeout > 0 {
		words = []any{"TIMEOUT", timeout.Milliseconds()}
	}
	words = append(words, "COUNT", count, "WITHCOUNTERS", "WITHATTRS", "WITHTOKEN", "WITHATTEMPT", "WITHTASKFORMAT")
	words = append(words, wordsOf(entries)...)
	var rows any
	err := s.client.retry(s.fetching, func() (err error) {
		rows, err = s.client.send(s.fetching, route, "GETJOB", words...)
		if s.fetching.Err() == nil && (err == nil || mayFetchLater(err)) {
			s.logOutage(err)
		}
		return err
	}, mayFetchLater)

	var jobs []*Job
	for _, row := range list(rows) {
		jobs = append(jobs, jobOf(list(row)))
	}
	return jobs, err
}

// mayFetchLater includes FULL and OOM, with which a node refuses to block while a quota or its memory is used up.
func mayFetchLater(err error) bool { return isTemporary(err) || hasCode(err, "FULL", "OOM") }

// logOutage logs the first failure of an outage, and its end.
func (s *session) logOutage(err error) {
	wasInOutage := s.isInOutage.Swap(err != nil)
	if err != nil && !wasInOutage {
		s.logger.Warn("cannot fetch jobs, and keeps trying", "error", err)
	} else if err == nil && wasInOutage {
		s.logger.Info("fetching jobs again")
	}
}

// wordsOf returns the last arguments of GETJOB. FROM costs the server less, but takes only names, and reads the name
// `pattern` as a keyword.
func wordsOf(entries []entry) (words []any) {
	if !slices.ContainsFunc(entries, func(e entry) bool { return e.isPattern || strings.EqualFold(e.name, "pattern") }) {
		words = []any{"FROM"}
		for _, entry := range entries {
			words = append(words, entry.name)
		}
		return words
	}
	for _, entry := range entries {
		kind := "QUEUE"
		if entry.isPattern {
			kind = "PATTERN"
		}
		words = append(words, kind, entry.name)
	}
	return words
}

func (r *request) sourceOf(job *Job) *source {
	return r.sources[slices.IndexFunc(r.sources, func(s *source) bool {
		return s.name == job.Queue || s.isPartitioned() && strings.HasPrefix(job.Queue, s.name+"/")
	})]
}
