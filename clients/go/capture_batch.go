package disque

// This file gives the jobs of a capture the server's rules for outcomes, successors and batches. The functions without
// a context need the capture's lock.

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
)

// chainOf returns a member and its successors. A callback that succeeds its own member does not wait for itself.
func (c *Capture) chainOf(id string, callback *capturedJob) (chain []*capturedJob) {
	for job := c.byID[id]; job != nil && job != callback; job = job.successor {
		chain = append(chain, job)
	}
	return chain
}

func (c *Capture) member(id string, callback *capturedJob) Member {
	chain := c.chainOf(id, callback)
	if chain == nil {
		return Member{ID: id, State: Unknown, LatestID: id}
	}
	latest := chain[len(chain)-1]
	member := Member{id, c.statusOf(latest).State, latest.id, latest.queue}
	if member.State == Waiting || member.State == Delayed {
		member.State = Unfinished
	}
	return member
}

func (c *Capture) membersOf(callback *capturedJob) (members []Member) {
	for _, id := range callback.settings.memberIDs() {
		members = append(members, c.member(id, callback))
	}
	return members
}

// descendantsOf returns the members at all levels, each once.
func (c *Capture) descendantsOf(callback *capturedJob) (descendants []Member) {
	seen := map[string]bool{}
	for callbacks := []*capturedJob{callback}; len(callbacks) > 0; callbacks = callbacks[1:] {
		for _, member := range c.membersOf(callbacks[0]) {
			if !seen[member.ID] {
				seen[member.ID], descendants = true, append(descendants, member)
				callbacks = append(callbacks, c.chainOf(member.ID, callbacks[0])...)
			}
		}
	}
	return descendants
}

func membersIn(members []Member, state State) iter.Seq[Member] {
	return func(yield func(Member) bool) {
		for _, member := range members {
			if (state == "" || member.State == state) && !yield(member) {
				return
			}
		}
	}
}

func countMembers(members []Member) Counts {
	return countsOf(func(state State) int { return len(slices.Collect(membersIn(members, state))) })
}

// judgeBatch says whether a job waits for its members, or else why it must not run.
func (c *Capture) judgeBatch(callback *capturedJob) (waits bool, failure error) {
	members := c.membersOf(callback)
	if countMembers(members).Unfinished > 0 {
		return true, nil
	}
	first := slices.IndexFunc(members, func(member Member) bool { return member.State != Succeeded })
	if first < 0 || callback.settings.runsAfterFailures {
		return false, nil
	}
	reason := map[State]string{Failed: "dead", Cancelled: "cancelled"}[members[first].State]
	return false, memberFailure(members[first].ID, members[first].Queue, reason)
}

func (c *Capture) readMembers(ctx context.Context, id string, state State, yield func(Member) bool) error {
	if err := c.check(ctx); err != nil {
		return err
	}
	c.mutex.Lock()
	var members []Member
	callback := c.byID[id]
	if callback != nil {
		members = c.membersOf(callback)
	}
	c.mutex.Unlock()
	if callback == nil {
		return fmt.Errorf("%w: %s", ErrResultExpired, id)
	}
	membersIn(members, state)(yield)
	return nil
}

func (c *Capture) cancelBatch(ctx context.Context, id string) (isCancelled bool, err error) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	callback := c.byID[id]
	if err := c.check(ctx); err != nil || callback == nil {
		return false, err
	}
	// The callback goes first, since it would fail once its members are cancelled.
	isCancelled = c.cancelJob(callback)
	return c.cancelDescendants(callback) || isCancelled, nil
}

func (c *Capture) cancelDescendants(callback *capturedJob) (hasCancelled bool) {
	for member := range membersIn(c.descendantsOf(callback), Unfinished) {
		c.byID[member.LatestID].ended, hasCancelled = Cancelled, true
	}
	return hasCancelled
}

// deliver gives the job of Task.Perform the members of the recorded job with its ID. It fails if a server would still
// hold that job.
func (c *Capture) deliver(job *Job, data string) error {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	recorded := c.byID[job.ID]
	if recorded == nil {
		return nil
	}
	waits, failure := c.judgeBatch(recorded)
	if failure != nil {
		job.batchFailure = failure.Error()
	}
	job.Body = []byte(recorded.settings.bodyOf(data))
	return require(!waits, "disque: the callback %s has unfinished members; perform those first, each with its ID", job.ID)
}

// acknowledge records a job's result and its successor, or refuses both.
func (c *Capture) acknowledge(job *Job, result []byte) error {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	recorded := c.byID[job.ID]
	var successor *capturedJob
	if add := job.next.get(); add != nil {
		successor = newCapturedJob(add, 0)
	}
	switch {
	case recorded == nil:
	case recorded.ended == Cancelled && successor != nil:
		c.cancelDescendants(successor)
		return nil
	case recorded.ended == Cancelled || recorded.ended == Succeeded:
		return nil
	case successor != nil && c.closesCycle(recorded, successor):
		return errors.New("the successor was refused: it would wait for a callback that waits for this job")
	default:
		recorded.ended, recorded.reason, recorded.result, recorded.successor = Succeeded, "", result, successor
	}
	if successor != nil {
		c.add(successor)
	}
	return nil
}

func (c *Capture) closesCycle(predecessor, successor *capturedJob) bool {
	isPredecessor := func(member Member) bool { return member.LatestID == predecessor.id }
	for member := range membersIn(c.membersOf(successor), Unfinished) {
		if slices.ContainsFunc(c.descendantsOf(c.byID[member.LatestID]), isPredecessor) {
			return true
		}
	}
	return false
}

// deadLetter records the final failure of the job with this ID, unless that has succeeded or was cancelled.
func (c *Capture) deadLetter(id, reason string) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if job := c.byID[id]; job != nil && (job.ended == "" || job.ended == Failed) {
		job.ended, job.reason = Failed, reason
	}
}

// resultOf returns what a job has stored. Nothing could end an unfinished job during a wait, so that is an error.
func (c *Capture) resultOf(ctx context.Context, id string) ([]byte, error) {
	if err := c.check(ctx); err != nil {
		return nil, err
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	job := c.byID[id]
	switch status := c.statusOf(job); status.State {
	case Succeeded:
		return job.result, nil
	case Failed, Cancelled:
		return nil, &FailedError{id, status.State, status.Error}
	case Unknown:
		return nil, fmt.Errorf("%w: %s", ErrResultExpired, id)
	}
	return nil, errNoServer
}
