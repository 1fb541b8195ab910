package disque

import (
	"cmp"
	"slices"
	"time"
)

const (
	// fetchTimeout is the longest TIMEOUT of GETJOB, and so the time that an idle worker takes to stop.
	fetchTimeout = time.Second
	// After a job that took longer than defaultLongJob, its task comes last for as long again, up to longestRest.
	defaultLongJob, longestRest = 100 * time.Millisecond, 5 * time.Second
	// activeFor is how long after its turn slots are kept for a task.
	activeFor = 5 * time.Second
)

// A source is a queue with its state in one session.
type source struct {
	*queue
	rank
	// requested is the number of jobs that the open requests which list it ask for.
	requested int
	// wasPartition says that its last job came from a partition, so that its own queue is listed first.
	wasPartition bool
}

type rank struct {
	running int
	// turnAt is when the last job has begun, or the rest ends.
	turnAt time.Time
}

func (r rank) compare(other rank) int {
	return cmp.Or(cmp.Compare(r.running, other.running), r.turnAt.Compare(other.turnAt))
}

func (r *rank) postpone(turnAt time.Time) {
	if turnAt.After(r.turnAt) {
		r.turnAt = turnAt
	}
}

func (s *source) occupy(job *Job, now time.Time) {
	s.running++
	s.wasPartition = job.Queue != s.name
	s.postpone(now)
}

func (s *source) release(began time.Time, longJob time.Duration) {
	s.running--
	if took := time.Since(began); took > longJob {
		s.postpone(time.Now().Add(min(took, longestRest)))
	}
}

// room returns how many of the free slots another request may take for the queue.
func (s *source) room(free int) int {
	if s.settings.concurrency > 0 {
		return min(free, s.settings.concurrency-s.running-s.requested)
	}
	return free
}

// lack returns how many more slots the queue needs to have a tenth of all.
func (s *source) lack(slots int) int {
	return max(0, min(slots/10, cmp.Or(s.settings.concurrency, slots))-s.running)
}

func (s *source) isPartitioned() bool { return s.settings.isPartitioned }

// A request is one GETJOB.
type request struct {
	sources []*source
	entries []entry
	count   int
	// timeout is 0 for a request that does not block.
	timeout time.Duration
	// isLimited says that a queue's concurrency has lowered the count.
	isLimited bool
	// isForKept says that its slots are among those that the planner keeps.
	isForKept bool
}

// A planner decides which queues the next GETJOB lists, in which order, and for how many jobs. Several are open only
// if the first has left out a queue. docs/internals/workers.md has the rules. The session's lock guards it.
type planner struct {
	sources []*source
	slots   int
	// keptRequested is the number of jobs that the open requests with isForKept ask for.
	keptRequested int
	// lastServed has the source of each job in the last reply.
	lastServed []*source
	// skipsLimited is set after a request with isLimited has come back full. A queue with a low limit would make the
	// worker fetch all jobs one by one, so the next request leaves it out.
	skipsLimited bool
}

func newPlanner(queues []*queue, slots int) *planner {
	p := &planner{slots: slots}
	for _, queue := range queues {
		p.sources = append(p.sources, &source{queue: queue})
	}
	return p
}

// next returns a request for at most `free` jobs, or nil if none is needed.
func (p *planner) next(free int) *request {
	kept := max(0, p.kept()-p.keptRequested)
	next := &request{count: free - kept, timeout: fetchTimeout, isForKept: free <= kept}
	if next.isForKept {
		next.count = free
	}
	if p.isUneven(free) {
		next.count = 1
	}
	next.sources = only(p.sources, func(s *source) bool { return s.room(1) > 0 && (!next.isForKept || s.lack(p.slots) > 0) })
	if !slices.ContainsFunc(next.sources, func(s *source) bool { return s.requested == 0 }) {
		return nil
	}

	wanted := next.count
	unlimited := only(next.sources, func(s *source) bool { return s.room(wanted) == wanted })
	if p.skipsLimited && 0 < len(unlimited) && len(unlimited) < len(next.sources) {
		// This request does not block, because the queues that it leaves out may have jobs.
		next.sources, next.timeout = unlimited, 0
	}
	for _, source := range next.sources {
		next.count = source.room(next.count)
	}
	next.sources = inOrder(next.sources)
	next.entries, next.isLimited, p.skipsLimited = entriesOf(next.sources), next.count < wanted, false
	p.reserve(next, next.count)
	return next
}

func (p *planner) finish(finished *request, jobs []*Job) {
	p.reserve(finished, -finished.count)
	p.skipsLimited = p.skipsLimited || finished.isLimited && len(jobs) == finished.count
	p.lastServed = p.lastServed[:0]
	for _, job := range jobs {
		p.lastServed = append(p.lastServed, finished.sourceOf(job))
	}
}

func (p *planner) reserve(r *request, count int) {
	for _, source := range r.sources {
		source.requested += count
	}
	if r.isForKept {
		p.keptRequested += count
	}
}

// kept returns how many of the free slots are only for the queues that lack some.
func (p *planner) kept() (kept int) {
	if slices.ContainsFunc(p.sources, (*source).isPartitioned) {
		for _, source := range p.sources {
			if time.Since(source.turnAt) < activeFor {
				kept = max(kept, source.lack(p.slots))
			}
		}
	}
	return kept
}

// isUneven reports whether a queue holds as many slots as one of the last reply would with all the free ones.
func (p *planner) isUneven(free int) bool {
	fewest := p.slots
	for _, source := range p.lastServed {
		fewest = min(fewest, source.running)
	}
	return slices.ContainsFunc(p.sources, func(s *source) bool { return s.running >= fewest+free })
}

// inOrder puts plain queues before tasks, except the partitioned ones that have had less than they.
func inOrder(sources []*source) []*source {
	plain, tasks := only(sources, func(s *source) bool { return !s.isTask }), only(sources, func(s *source) bool { return s.isTask })
	slices.SortStableFunc(tasks, func(a, b *source) int { return a.compare(b.rank) })
	var ofPlain rank
	for _, source := range plain {
		ofPlain.running += source.running
		ofPlain.postpone(source.turnAt)
	}
	isAhead := func(s *source) bool { return s.isPartitioned() && s.compare(ofPlain) < 0 }
	ahead := only(tasks, isAhead)
	return slices.Concat(ahead, plain, slices.DeleteFunc(tasks, isAhead))
}

func only(sources []*source, keeps func(*source) bool) []*source {
	return slices.DeleteFunc(slices.Clone(sources), func(s *source) bool { return !keeps(s) })
}
