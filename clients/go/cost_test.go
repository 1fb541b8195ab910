package disque

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

var byLength = NewTask[string, string]("embed", CostFunc(func(text string) int { return len(text) }))

func TestEveryEnqueueSendsItsCost(t *testing.T) {
	s := newStage(t)
	jobs := must(byLength.EnqueueMany(s.ctx, s.client, []string{"ab", ""}, Attribute("cost", "high")))
	jobs = append(jobs, must(byLength.EnqueueMany(s.ctx, s.client, []string{"abc", "abcd"}, Keys("a", "b")))...)
	jobs = append(jobs, must(byLength.EnqueueMany(s.ctx, s.client, []string{"a", "b"}, Cost(5)))...)
	jobs = append(jobs, enqueue(s, byLength, "abcdef"), enqueue(s, byLength, "a", Cost(7), Key("k")),
		enqueue(s, byLength, "abcdefgh", Lease(0)), enqueue(s, NewTask[string, string]("fixed", Cost(9)), "a"), enqueue(s, echo, "a"))
	var costs []any
	for _, job := range jobs {
		costs = append(costs, s.server.show(job.ID())["cost"])
	}
	check(t, "costs", fmt.Sprint(costs), "[2 0 3 4 5 5 6 7 8 9 <nil>]")
}

func TestTheJobsOfAScheduleHaveTheCostOfItsData(t *testing.T) {
	s := newStage(t)
	worker := NewWorker(s.client)
	byLength.Handle(worker, repeat)
	byLength.Schedule(worker, "abc", Cron("0 9 29 2 *"))
	s.server.ask("PAUSE", "embed", "out")
	s.run(worker)
	s.awaitSchedule("embed")
	check(t, "cost", s.server.show(text(s.server.ask("CRON", "RUN", schedulePrefix+"embed"))).number("cost"), 3)
}

func TestACaptureRecordsCostsAndRefusesBadOnes(t *testing.T) {
	ctx, capture := t.Context(), must(NewCapture())
	must(byLength.EnqueueMany(ctx, capture.Client(), []string{"ab", "abc"}))
	for want, option := range map[string]Option{
		"Cost: -1 is not between 0 and 4294967295":                      Cost(-1),
		"CostFunc: the function is nil":                                 CostFunc[string](nil),
		"CostFunc: the task needs a func(string) int, not a func(int) ": CostFunc(func(int) int { return 1 }),
		"the result of CostFunc: -2 is not between":                     CostFunc(func(string) int { return -2 }),
	} {
		_, err := byLength.Enqueue(ctx, capture.Client(), "a", option)
		checkContains(t, err, want)
		_, err = NewTask[string, string]("embed", option).Enqueue(ctx, capture.Client(), "a")
		checkContains(t, err, want)
	}
	jobs := must(byLength.Captured(capture))
	check(t, "costs", fmt.Sprint(len(jobs), jobs[0].Cost, jobs[1].Cost), "2 2 3")
}

func TestLimitIsNeverResent(t *testing.T) {
	s, _ := newProxiedStage(t, func(reply string) bool { return reply[0] != ':' })
	s.server.ask("QCONF", "SET", "llm", "cost-rate", "1000/s")
	_, err := s.client.Do(s.ctx, "LIMIT", "TAKE", "llm", "COST", 5, "WITHIN", time.Minute)
	check(t, "the reply is lost", errors.Is(err, ErrReplyLost), true)
	check(t, "sendings", s.server.calls("limit"), 1)
	check(t, "CHARGE", must(s.client.Do(s.ctx, "LIMIT", "CHARGE", "llm", 3_600_000)), any("OK"))
	_, err = s.client.Do(s.ctx, "LIMIT", "TAKE", "llm")
	check(t, "the refusal", hasCode(err, "LIMITED"), true)
}
