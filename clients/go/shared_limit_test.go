package disque

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestTakeLimitReturnsTheWaitOrRefusesUntilARefund(t *testing.T) {
	s := newStage(t)
	isHours := func(wait time.Duration) bool { return wait > time.Hour && wait < day }
	s.server.ask("QCONF", "SET", "llm", "cost-rate", "1000/d")
	check(t, "the first wait", must(s.client.TakeLimit(s.ctx, "llm/acme", 100, 0)), 0)
	check(t, "the charge", s.client.ChargeLimit(s.ctx, "llm", 400), nil)
	_, err := s.client.TakeLimit(s.ctx, "llm", 1, time.Second)
	refusal, _ := errors.AsType[*ServerError](err)
	check(t, "the refusal", hasCode(err, "LIMITED") && isHours(refusal.RetryAfter()), true)
	check(t, "a long wait", isHours(must(s.client.TakeLimit(s.ctx, "llm", 1, day))), true)
	check(t, "the refund", s.client.ChargeLimit(s.ctx, "llm", -600), nil)
	check(t, "the last wait", must(s.client.TakeLimit(s.ctx, "llm", 1, 0)), 0)
}

func TestALimitShowsItsValuesAndItsQueues(t *testing.T) {
	s := newStage(t)
	must(s.client.Do(s.ctx, "QCONF", "SET", "api", "rate", "5/30s", "in-flight", 4, "burst", time.Minute, "weight", 3))
	s.server.ask("QCONF", "SET", "embed", "limit", "api")
	s.server.ask("ADDJOB", "embed", "x", 0, "COST", 7)
	s.server.ask("GETJOB", "FROM", "embed")
	got := must(s.client.Limit(s.ctx, "api"))
	check(t, "the limit", fmt.Sprintf("%+v", *got), fmt.Sprintf("%+v", Limit{
		Name: "api", Rate: "5/30s", InFlight: 4, Burst: time.Minute, Weight: 3, Tasks: []string{"embed"},
		RateLevel: got.RateLevel, Running: 1, Calls: got.Calls, Cost: got.Cost, ActiveQueues: 1,
		Queues: []LimitQueue{{Name: "embed", Running: 1, Calls: got.Calls, Cost: got.Cost}},
	}))
	check(t, "an unknown name", must(s.client.Limit(s.ctx, "unknown")), nil)
}

func TestOnlyLimitGetIsResent(t *testing.T) {
	var lostReply atomic.Pointer[string]
	s, _ := newProxiedStage(t, func(reply string) bool {
		start := lostReply.Load()
		return start == nil || !strings.HasPrefix(reply, *start) || !lostReply.CompareAndSwap(start, nil)
	})
	s.server.ask("QCONF", "SET", "llm", "cost-rate", "1000/d")
	lostReply.Store(new(":0"))
	_, err := s.client.TakeLimit(s.ctx, "llm", 1, 0)
	check(t, "TAKE is lost", errors.Is(err, ErrReplyLost), true)
	// The handshake of a new connection gets OK too.
	must(s.client.Do(s.ctx, "PING"))
	lostReply.Store(new("+OK"))
	check(t, "CHARGE is lost", errors.Is(s.client.ChargeLimit(s.ctx, "llm", 1), ErrReplyLost), true)
	lostReply.Store(new("*30\r\n$4\r\nname"))
	check(t, "GET", must(s.client.Limit(s.ctx, "llm")).Name, "llm")
	check(t, "sendings", s.server.calls("limit"), 4)
}

func TestACaptureUsesNoLimit(t *testing.T) {
	client := must(NewCapture()).Client()
	check(t, "the wait", must(client.TakeLimit(t.Context(), "llm", 5, 0)), 0)
	check(t, "the charge", client.ChargeLimit(t.Context(), "llm", -5), nil)
	_, err := client.TakeLimit(t.Context(), "llm", -1, 0)
	checkContains(t, err, "the cost of TakeLimit: -1 is not between")
}
