package disque

import (
	"slices"
	"time"
)

const (
	// busyTurn and idleTurn are the timeouts of a GETJOB that takes turns, if the worker has jobs and if it has none.
	busyTurn, idleTurn = 50 * time.Millisecond, 250 * time.Millisecond
	// restFactor is how many times as long as its last request a group rests.
	restFactor = 9
	// activeFor is how long after its last job a group counts as active.
	activeFor = 5 * time.Second
	maxBatch  = 100
)

// A turnPlanner serves a worker with partitioned tasks. A GETJOB takes either names or one pattern, and reserves its
// slots while it blocks. So the queues form groups, each with at most one open request, which take turns while slots are
// scarce. After each request a group rests. It then comes last, and takes no scarce place from a group that is fetching
// from a backlog.
type turnPlanner struct {
	groups []*group
	// scarceUntil has the limits that several groups share: a partitioned task's concurrency, and under nil the slots.
	scarceUntil map[*source]time.Time
	busyUntil   time.Time
}

// A group is the partitions of one task, or one queue with a concurrency limit, or all other queues.
type group struct {
	// source is nil for the group of all other queues.
	source    *source
	isPattern bool
	// limits has nil for the worker's slots, and the source if that has a concurrency limit.
	limits []*source
	// places is the most of the group's jobs that can run at once.
	places int
	// batch is the number of jobs to ask for. It doubles with each request that gets all it has asked for.
	batch                     int
	open                      *request
	askedAt, due, activeUntil time.Time
}

func newTurnPlanner(sources []*source, slots int) *turnPlanner {
	p := &turnPlanner{scarceUntil: map[*source]time.Time{nil: {}}}
	add := func(of *source, isPattern bool) {
		added := &group{source: of, isPattern: isPattern, limits: []*source{nil}, places: slots, batch: 1}
		if of != nil && of.isLimited() {
			added.limits, added.places = append(added.limits, of), of.room(slots)
		}
		p.groups = append(p.groups, added)
	}
	if slices.ContainsFunc(sources, func(source *source) bool { return !source.isLimited() }) {
		add(nil, false)
	}
	for _, source := range sources {
		if source.isLimited() {
			add(source, false)
		}
		if source.settings.isPartitioned {
			add(source, true)
			p.scarceUntil[source] = time.Time{}
		}
	}
	return p
}

func (p *turnPlanner) next(sources []*source, free int) *request {
	now := time.Now()
	slices.SortStableFunc(p.groups, func(a, b *group) int { return a.due.Compare(b.due) })
	// Resting groups come last.
	for _, isResting := range []bool{false, true} {
		for _, candidate := range p.groups {
			if candidate.open == nil && candidate.isResting(now) == isResting && p.begin(candidate, free, now) {
				candidate.open.sources = candidate.members(sources)
				return candidate.open
			}
		}
	}
	return nil
}

// begin opens a request of the group, unless it has no room or must give way.
func (p *turnPlanner) begin(g *group, free int, now time.Time) bool {
	count := g.batch
	for _, limit := range g.limits {
		count = min(count, p.room(limit, free))
	}
	if count < 1 {
		return false
	}

	var exhausted, scarce []*source
	for _, limit := range g.limits {
		until, isShared := p.scarceUntil[limit]
		if isShared && p.room(limit, free) == count {
			exhausted, scarce = append(exhausted, limit), append(scarce, limit)
		} else if now.Before(until) {
			scarce = append(scarce, limit)
		}
	}
	if g.isResting(now) && slices.ContainsFunc(p.groups, func(other *group) bool { return other.isDraining(scarce) }) {
		return false
	}
	for _, limit := range exhausted {
		p.scarceUntil[limit] = now.Add(fetchTimeout)
	}

	g.open, g.askedAt = &request{isPattern: g.isPattern, count: count, timeout: idleTurn}, now
	if count == 1 && len(scarce) == 0 {
		g.open.timeout = fetchTimeout
	} else if now.Before(p.busyUntil) || slices.ContainsFunc(p.groups, func(other *group) bool { return other.batch > 1 }) {
		g.open.timeout = busyTurn
	}
	return true
}

// room returns how many more jobs a limit allows, beyond those that run or are requested.
func (p *turnPlanner) room(limit *source, free int) int {
	if limit == nil {
		return free
	}
	room := limit.settings.concurrency - limit.running
	for _, g := range p.groups {
		if g.open != nil && g.source == limit {
			room -= g.open.count
		}
	}
	return room
}

func (p *turnPlanner) finish(finished *request, received int) {
	g, now := p.groups[slices.IndexFunc(p.groups, func(g *group) bool { return g.open == finished })], time.Now()
	g.open = nil
	if received == finished.count {
		g.batch = min(2*g.batch, maxBatch)
	} else {
		g.batch = 1
	}
	if received > 0 {
		p.busyUntil, g.activeUntil = now.Add(fetchTimeout), now.Add(activeFor)
	}
	g.due = now.Add(time.Duration(p.rest(g, now) * float64(min(now.Sub(g.askedAt), busyTurn))))
}

// rest returns how many times as long as its last request the group rests. A rate allows no burst, so what a queue
// misses meanwhile is lost. Active groups therefore rest only as much as keeps their waiting within a tenth of the places.
func (p *turnPlanner) rest(g *group, now time.Time) float64 {
	if !now.Before(g.activeUntil) {
		return restFactor
	}
	waiting := 1
	for _, other := range p.groups {
		if other != g && other.batch <= 2 && now.Before(other.activeUntil) {
			waiting++
		}
	}
	return min(max(float64((restFactor+1)*waiting)/float64(g.places)-1, 0), restFactor)
}

func (g *group) isResting(now time.Time) bool { return g.batch == 1 && now.Before(g.due) }

// isDraining reports whether the group is fetching from a backlog, under one of these limits.
func (g *group) isDraining(limits []*source) bool {
	isShared := slices.ContainsFunc(g.limits, func(limit *source) bool { return slices.Contains(limits, limit) })
	return isShared && g.batch > 2 && g.open != nil && g.open.timeout < fetchTimeout
}

func (g *group) members(sources []*source) []*source {
	if g.source != nil {
		return []*source{g.source}
	}
	return slices.DeleteFunc(slices.Clone(sources), (*source).isLimited)
}
