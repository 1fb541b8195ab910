package disque

import "time"

// fetchTimeout is the longest TIMEOUT of GETJOB, and so the time that an idle worker takes to stop.
const fetchTimeout = time.Second

// A source is a queue with its state in one session.
type source struct {
	*queue
	running int
}

func (s *source) isLimited() bool { return s.settings.concurrency > 0 }

// room returns how many of the free slots the queue's jobs may take.
func (s *source) room(free int) int {
	if s.isLimited() {
		return min(free, s.settings.concurrency-s.running)
	}
	return free
}

// A request is one GETJOB.
type request struct {
	sources []*source
	// isPattern says that the request is for the partitions of its only source.
	isPattern bool
	count     int
	// timeout is 0 for a request that does not block.
	timeout time.Duration
}

// A planner decides which GETJOB a session sends next. The session's lock guards it.
type planner interface {
	// next returns a request for at most `free` jobs, or nil if none is due. The sources are in the order of service.
	next(sources []*source, free int) *request
	// finish ends a request that has brought so many jobs.
	finish(finished *request, received int)
}

func newPlanner(sources []*source, slots int) planner {
	for _, source := range sources {
		if source.settings.isPartitioned {
			return newTurnPlanner(sources, slots)
		}
	}
	return &jointPlanner{requested: map[*source]bool{}, limited: map[*request]bool{}}
}

// A jointPlanner asks for all queues in one GETJOB. A queue is in at most one open request, so there are several only
// if a queue was at its concurrency limit when the first was sent.
type jointPlanner struct {
	requested map[*source]bool
	// limited has the open requests that ask for fewer jobs than were free, because of a queue's concurrency.
	limited map[*request]bool
	// skipsLimited is set after such a request has come back full. A queue with a low limit would make the worker fetch
	// all jobs one by one, so the next request leaves it out.
	skipsLimited bool
}

func (p *jointPlanner) next(sources []*source, free int) *request {
	if p.skipsLimited {
		p.skipsLimited = false
		// This request does not block, because the queues that it leaves out may have jobs.
		if unlimited := p.withRoom(sources, free); len(unlimited) > 0 {
			return p.begin(&request{sources: unlimited, count: free})
		}
	}

	available := p.withRoom(sources, 1)
	if len(available) == 0 {
		return nil
	}
	next := &request{sources: available, count: free, timeout: fetchTimeout}
	for _, source := range available {
		next.count = source.room(next.count)
	}
	if next.count < free {
		p.limited[next] = true
	}
	return p.begin(next)
}

// withRoom returns the sources that are in no open request, and may start so many more jobs.
func (p *jointPlanner) withRoom(sources []*source, jobs int) (found []*source) {
	for _, source := range sources {
		if !p.requested[source] && source.room(jobs) == jobs {
			found = append(found, source)
		}
	}
	return found
}

func (p *jointPlanner) begin(next *request) *request {
	for _, source := range next.sources {
		p.requested[source] = true
	}
	return next
}

func (p *jointPlanner) finish(finished *request, received int) {
	if p.limited[finished] && received == finished.count {
		p.skipsLimited = true
	}
	delete(p.limited, finished)
	for _, source := range finished.sources {
		delete(p.requested, source)
	}
}
