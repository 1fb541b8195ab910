package disque

import (
	"testing"
	"time"
)

func withoutWhy(status Status) Status {
	status.Why = nil
	return status
}

func TestAStatusSaysWhyItsJobWaits(t *testing.T) {
	s := newStage(t)
	member, due := enqueue(s, size, "a"), time.Now().Add(time.Hour).Truncate(time.Second)
	s.server.ask("PAUSE", "merge", "out")
	for want, job := range map[Why]*Handle[string]{
		{Reason: "no-worker"}:                enqueue(s, echo, "a"),
		{Reason: "delay", Until: due.UTC()}:  enqueue(s, echo, "b", At(due)),
		{Reason: "pause", On: "merge"}:       enqueue(s, merge, "c"),
		{Reason: "members", On: member.ID()}: enqueue(s, summary, "d", After(member)),
	} {
		why := must(job.Status(s.ctx)).Why
		check(t, want.Reason+" has a text", why.Text != "", true)
		check(t, "why", Why{Reason: why.Reason, On: urlSafe.Replace(why.On), Until: why.Until.Round(time.Second).UTC()}, want)
	}
	s.server.ask("GETJOB", "FROM", "size")
	check(t, "a running job", must(member.Status(s.ctx)).Why, nil)
}
