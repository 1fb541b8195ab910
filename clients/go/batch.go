package disque

// This file counts, lists and cancels the members of a callback's batch.

import (
	"context"
	"fmt"
	"iter"
	"slices"
)

// membersPerPage is the COUNT of MEMBERS.
const membersPerPage = 1000

// Unfinished is the state of a [Member] that has not ended. A job's own [Status] never has it.
const Unfinished State = "open"

var memberStates = []State{Unfinished, Succeeded, Failed, Cancelled, Unknown}

// A Batch is the progress of a callback's members. A member has the state of its latest redrive or successor.
type Batch struct {
	Counts
	// Descendants counts the members at all levels, so also those of the callbacks among the members.
	Descendants Counts
	// IsPartial says that a node has not answered, so that the counts may be out of date.
	IsPartial bool
}

// Counts says how many jobs are in each state. Unknown are those that no node remembers, or that the user may not read.
type Counts struct{ Unfinished, Succeeded, Failed, Cancelled, Unknown int }

// Total is the sum over all states.
func (c Counts) Total() int { return c.Unfinished + c.Succeeded + c.Failed + c.Cancelled + c.Unknown }

func countsOf(count func(State) int) Counts {
	return Counts{count(Unfinished), count(Succeeded), count(Failed), count(Cancelled), count(Unknown)}
}

// batchOf reads the reply to SHOW … GLOBAL BRIEF. It returns nil for a job that is no callback.
func batchOf(job fields) *Batch {
	if !job.has("members-open") {
		return nil
	}
	counts := func(prefix string) Counts {
		return countsOf(func(state State) int { return int(job.number(prefix + string(state))) })
	}
	return &Batch{counts("members-"), counts("descendants-"), job.number("silent") > 0}
}

// A Member is a job that a callback has named in [After].
type Member struct {
	ID string
	// State is [Unfinished], [Succeeded], [Failed], [Cancelled] or [Unknown].
	State State
	// LatestID is that of the job whose state counts: the member itself, a redrive or a successor.
	LatestID string
	// Queue is that of the latest job, or "" if it is not known.
	Queue string
}

// Members lists the members of a callback, in the order of [After]. It reads them in pages, and ends after an error.
// That wraps [ErrResultExpired] if no node knows the callback.
func (h *Handle[Result]) Members(ctx context.Context) iter.Seq2[Member, error] {
	return h.MembersIn(ctx, "")
}

// MembersIn is like [Handle.Members], for the members in one state, such as [Failed].
func (h *Handle[Result]) MembersIn(ctx context.Context, state State) iter.Seq2[Member, error] {
	return func(yield func(Member, error) bool) {
		err := h.readMembers(ctx, state, func(member Member) bool { return yield(member, nil) })
		if err != nil {
			yield(Member{}, err)
		}
	}
}

func (h *Handle[Result]) readMembers(ctx context.Context, state State, yield func(Member) bool) error {
	if state != "" && !slices.Contains(memberStates, state) {
		return fmt.Errorf("disque: a member is Unfinished, Succeeded, Failed, Cancelled or Unknown, but never %q", state)
	}
	if capture := h.client.capture; capture != nil {
		return capture.readMembers(ctx, h.id, state, yield)
	}
	latest, err := h.latest(ctx, h.id)
	if err != nil {
		return err
	}
	if err := h.refuseOtherTask(latest); err != nil {
		return err
	}
	if !latest.isKnown {
		return fmt.Errorf("%w: %s", ErrResultExpired, h.id)
	}
	for cursor := "0"; ; {
		page, err := h.pageOfMembers(ctx, latest.id, cursor, state)
		if err != nil {
			return err
		}
		for _, row := range list(item(page, 1)) {
			field := func(index int) string { return text(item(row, index)) }
			if !yield(Member{urlSafe.Replace(field(0)), State(field(1)), urlSafe.Replace(field(2)), field(3)}) {
				return nil
			}
		}
		if cursor = fmt.Sprint(item(page, 0)); cursor == "0" {
			return nil
		}
	}
}

func (h *Handle[Result]) pageOfMembers(ctx context.Context, id, cursor string, state State) (page any, err error) {
	words := append([]any{id, cursor, "COUNT", membersPerPage}, option("STATE", unlessZero(string(state)))...)
	err = h.client.produce(ctx, h.timeout, func(ctx context.Context) (err error) {
		page, err = h.client.askCluster(ctx, "MEMBERS", words...)
		return err
	})
	if err == nil && page == nil {
		err = fmt.Errorf("%w: %s", ErrResultExpired, h.id)
	}
	return page, err
}

// CancelBatch cancels a callback and all its unfinished descendants. It reports whether the callback is now cancelled,
// or the call has cancelled a descendant. After an error, some may be left, and the call is safe to repeat.
func (h *Handle[Result]) CancelBatch(ctx context.Context) (isCancelled bool, err error) {
	if capture := h.client.capture; capture != nil {
		return capture.cancelBatch(ctx, h.id)
	}
	if !jobID.MatchString(h.id) {
		return false, nil
	}
	var count any
	err = h.client.produce(ctx, h.timeout, func(ctx context.Context) error {
		// A large batch takes longer than a node may otherwise be silent.
		return h.client.retry(ctx, func() (err error) {
			count, err = h.client.sendUnrepeatable(ctx, "CANCEL", "BATCH", h.id)
			return err
		}, isTemporary)
	})
	if cancelled, _ := count.(int64); cancelled > 0 || err != nil {
		return err == nil, err
	}
	return h.Cancel(ctx)
}
