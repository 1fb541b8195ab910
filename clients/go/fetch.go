package disque

import (
	"slices"
	"strings"
)

// fetch sends a request whose slots are reserved, and starts its jobs.
func (s *session) fetch(request *request) {
	jobs, err := s.getJobs(request)
	s.update(func() {
		s.free += request.count
		s.planner.finish(request, len(jobs))
		for _, job := range jobs {
			s.start(request.sourceOf(job), job)
		}
		if err != nil && s.fetching.Err() == nil {
			s.fail(err)
		}
	})
}

// getJobs keeps trying through an outage. After a stop it still awaits a reply, so that its jobs can be returned.
func (s *session) getJobs(request *request) ([]*Job, error) {
	route := route{blocks: request.timeout, awaitsReply: true}
	words := request.words()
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

// words returns the arguments of GETJOB.
func (r *request) words() []any {
	words := []any{"NOHANG"}
	if r.timeout > 0 {
		words = []any{"TIMEOUT", r.timeout.Milliseconds()}
	}
	words = append(words, "COUNT", r.count, "WITHCOUNTERS", "WITHATTRS", "WITHTOKEN", "WITHATTEMPT", "FROM")
	if r.isPattern {
		return append(words, "PATTERN", r.sources[0].name+"/*")
	}
	for _, source := range r.sources {
		words = append(words, source.name)
	}
	// The server reads `FROM pattern NAME` as a pattern, unless a third word follows.
	if len(r.sources) == 2 && strings.EqualFold(r.sources[0].name, "pattern") {
		words = append(words, r.sources[1].name)
	}
	return words
}

func (r *request) sourceOf(job *Job) *source {
	if r.isPattern {
		return r.sources[0]
	}
	at := slices.IndexFunc(r.sources, func(source *source) bool { return source.name == job.Queue })
	return r.sources[at]
}
