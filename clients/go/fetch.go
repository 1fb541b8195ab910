package disque

import (
	"slices"
	"strings"
	"time"
)

// partialTimeout is the longest time for which a fetch from a server of 0.12.0 blocks on only some of its entries.
const partialTimeout = 250 * time.Millisecond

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
	if len(request.entries) > len(request.sources) && hasText(err, "syntax error") {
		jobs, err = s.getJobsInTurn(request)
	}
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

// getJobsInTurn serves a server of 0.12.0, which takes either names or one pattern.
func (s *session) getJobsInTurn(r *request) ([]*Job, error) {
	for rest := r.entries; ; {
		end := 1
		for end < len(rest) && !rest[0].isPattern && !rest[end].isPattern {
			end++
		}
		if end == len(rest) {
			return s.getJobs(rest, r.count, min(r.timeout, partialTimeout))
		}
		if jobs, err := s.getJobs(rest[:end], r.count, 0); err != nil || len(jobs) > 0 {
			return jobs, err
		}
		rest = rest[end:]
	}
}

// getJobs keeps trying through an outage. After a stop it still awaits a reply, so that its jobs can be returned.
func (s *session) getJobs(entries []entry, count int, timeout time.Duration) ([]*Job, error) {
	route := route{blocks: timeout, awaitsReply: true}
	words := []any{"NOHANG"}
	if timeout > 0 {
		words = []any{"TIMEOUT", timeout.Milliseconds()}
	}
	words = append(words, "COUNT", count, "WITHCOUNTERS", "WITHATTRS", "WITHTOKEN", "WITHATTEMPT")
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

// wordsOf returns the last arguments of GETJOB. It uses FROM where it can, which every server knows.
func wordsOf(entries []entry) (words []any) {
	if len(entries) > 1 && slices.ContainsFunc(entries, func(e entry) bool { return e.isPattern }) {
		for _, entry := range entries {
			kind := "QUEUE"
			if entry.isPattern {
				kind = "PATTERN"
			}
			words = append(words, kind, entry.name)
		}
		return words
	}
	if entries[0].isPattern {
		return []any{"FROM", "PATTERN", entries[0].name}
	}
	words = []any{"FROM"}
	for _, entry := range entries {
		words = append(words, entry.name)
	}
	// The server reads `FROM pattern NAME` as a pattern, unless a third word follows.
	if len(entries) == 2 && strings.EqualFold(entries[0].name, "pattern") {
		words = append(words, entries[1].name)
	}
	return words
}

func (r *request) sourceOf(job *Job) *source {
	return r.sources[slices.IndexFunc(r.sources, func(s *source) bool {
		return s.name == job.Queue || s.isPartitioned() && strings.HasPrefix(job.Queue, s.name+"/")
	})]
}
