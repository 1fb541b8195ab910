package disque

// This file checks the members of a callback from a release before 0.14.0. The server may not have waited for those,
// and does not know whether they must succeed.

import (
	"bytes"
	"context"
	"fmt"
	"time"
)

const (
	// membersPerCheck is the number of jobs in one WAITJOB, and checkTimeout its TIMEOUT.
	membersPerCheck, checkTimeout = 1000, 50 * time.Millisecond
	// The pause between two checks grows by checkPauseStep, up to longestCheckPause.
	checkPauseStep, longestCheckPause = 200 * time.Millisecond, 5 * time.Second
)

// checkOldCallback returns a snooze while a member is unfinished, and gives up if one should have succeeded.
func (d *delivery) checkOldCallback(ctx context.Context) error {
	needsSuccess := bytes.HasSuffix(d.job.Body, []byte(onlyIfSucceeded))
	if !d.queue.isTask || d.job.format > 0 && !needsSuccess || d.job.format > taskFormat {
		return nil
	}
	callback, _ := openCallback(d.job.Body)
	snooze := Snooze(min(checkPauseStep*time.Duration(d.job.uncounted+1), longestCheckPause))
	var failure error
	// The list grows by the successors, each of which stands for its member.
	for pending := callback.members; len(pending) > 0; {
		count := min(len(pending), membersPerCheck)
		ends, err := d.findEnds(ctx, pending[:count], needsSuccess)
		if isTemporary(err) || err == nil && ends == nil {
			return snooze
		} else if err != nil {
			return fmt.Errorf("cannot check the members of the callback: %w", err)
		}
		for index, end := range ends {
			switch member := pending[index]; {
			case end.successor != "":
				pending = append(pending, memberRef{member.queue(), end.successor})
			case needsSuccess && end.status.State != Succeeded && failure == nil:
				failure = GiveUp(memberFailure(member.id(), member.queue(), end.reason))
			}
		}
		pending = pending[count:]
	}
	return failure
}

// findEnds returns the end of each member's latest redrive, or nil if the callback must wait.
func (d *delivery) findEnds(ctx context.Context, members []memberRef, needsSuccess bool) (ends []finding, err error) {
	words := []any{"TIMEOUT", checkTimeout.Milliseconds(), "WITHSUCCESSOR"}
	for _, member := range members {
		words = append(words, member.id())
	}
	rows, err := d.client.send(ctx, route{blocks: checkTimeout}, "WAITJOB", words...)
	if err != nil {
		return nil, err
	}
	for index, member := range members {
		row := item(rows, index)
		end := finding{status: Status{State: finalState(text(item(row, 2)))}, successor: text(item(row, 4))}
		if end.status.State != Succeeded {
			// In so short a time, WAITJOB cannot tell a forgotten job from an open one. Nor does it follow redrives.
			if end, err = d.client.lookUp(ctx, member.id()); err != nil {
				return nil, err
			}
		}
		switch {
		case urlSafe.Replace(end.id) == urlSafe.Replace(d.job.ID):
			// The callback is the successor of its own member.
			end = finding{status: Status{State: Succeeded}}
		case end.isUnfinished || needsSuccess && d.awaitsRedriveOf(ctx, end):
			return nil, nil
		}
		ends = append(ends, end)
	}
	return ends, nil
}

// awaitsRedriveOf reports whether the callback was redriven while this member had its dead letter.
func (d *delivery) awaitsRedriveOf(ctx context.Context, member finding) bool {
	if member.deadSince == 0 {
		return false
	}
	own := d.show(ctx)
	return own.has("redriven") && member.deadSince < own.number("ctime")
}

// memberFailure says why a callback does not run. reason is that of WAITJOB, or "" for a member that no node knows.
func memberFailure(id, queue, reason string) error {
	const remedy = "A callback that must run anyway needs AlsoAfterFailures"
	if reason == "" {
		return fmt.Errorf("the outcome of the member %s of %s is not known. %s", id, queue, remedy)
	}
	return fmt.Errorf("the member %s of %s has not succeeded: %s. %s", id, queue, reason, remedy)
}
