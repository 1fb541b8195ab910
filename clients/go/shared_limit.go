package disque

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// A Limit has the values and the use of a rate limit, as [Client.Limit] returns them.
type Limit struct {
	Name string
	// Rate and CostRate are texts such as "5/30s", or empty if unlimited.
	Rate, CostRate string
	// InFlight is 0 if unlimited.
	InFlight int
	Burst    time.Duration
	Weight   int
	// Tasks has the names whose limit it is.
	Tasks []string
	// RateLevel and CostLevel are what each rate has saved up, or owes if negative.
	RateLevel, CostLevel int64
	// Running counts the calls that workers are running.
	Running int
	// Calls and Cost are about what jobs and [Client.TakeLimit] have used in the last minute.
	Calls, Cost int64
	// ActiveQueues counts the queues that run calls, have done so in that minute, or wait.
	ActiveQueues, WaitingQueues int
	// Queues has the 100 active queues that have used the most.
	Queues []LimitQueue
}

// A LimitQueue is one queue's use of a [Limit].
type LimitQueue struct {
	Name        string
	Running     int
	Calls, Cost int64
	// Waiting says that a worker has asked for the queue's jobs in vain.
	Waiting bool
}

// TakeLimit reserves a call with this cost outside a job, and returns how long to wait before the call.
// If that is longer than within, it reserves nothing, and fails with a [ServerError] that has the code "LIMITED" and
// a [ServerError.RetryAfter].
//
// The name is that on the server, so [QueuePrefix] does not apply. Like [Client.Do], it is never repeated after
// [ErrReplyLost]. The client of a [Capture] returns 0.
func (c *Client) TakeLimit(ctx context.Context, name string, cost int, within time.Duration) (time.Duration, error) {
	if err := checkCost(cost); err != nil {
		return 0, fmt.Errorf("disque: the cost of TakeLimit: %w", err)
	}
	if c.capture != nil {
		return 0, nil
	}
	reply, err := c.Do(ctx, "LIMIT", "TAKE", name, "COST", cost, "WITHIN", within)
	wait, _ := reply.(int64)
	return time.Duration(wait) * time.Millisecond, err
}

// ChargeLimit adds amount to the cost that a job or [Client.TakeLimit] has used, or refunds it if it is negative.
// It is never repeated after [ErrReplyLost]. The client of a [Capture] does nothing.
func (c *Client) ChargeLimit(ctx context.Context, name string, amount int) error {
	if c.capture != nil {
		return nil
	}
	_, err := c.Do(ctx, "LIMIT", "CHARGE", name, amount)
	return err
}

// Limit returns a limit's values and use, or nil for a name without a limit.
// It tries until the deadline of ctx, or for five seconds if there is none.
func (c *Client) Limit(ctx context.Context, name string) (*Limit, error) {
	if _, hasDeadline := ctx.Deadline(); !hasDeadline {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, defaultEnqueueTimeout)
		defer cancel()
	}
	var reply any
	err := c.retry(ctx, func() (err error) {
		reply, err = c.send(ctx, route{blocks: coordinatorWait}, "LIMIT", "GET", name)
		return err
	}, isTemporary)
	if err != nil || reply == nil {
		return nil, err
	}
	return limitOf(fieldsOf(reply)), nil
}

// coordinatorWait is how long a node waits for a limit's coordinator.
const coordinatorWait = time.Second

// RetryAfter returns the time until a call that [Client.TakeLimit] has refused with "LIMITED" may succeed.
// It is 0 for other errors.
func (e *ServerError) RetryAfter() time.Duration {
	wait, isLimited := strings.CutPrefix(e.Message, "LIMITED retry in ")
	if !isLimited {
		return 0
	}
	return parseDuration(strings.ReplaceAll(wait, " ", ""))
}

func limitOf(f fields) *Limit {
	rate := func(name string) string {
		if f.text(name) == "0" {
			return ""
		}
		return f.text(name)
	}
	limit := &Limit{
		Name: f.text("name"), Rate: rate("rate"), CostRate: rate("cost-rate"), InFlight: int(f.number("in-flight")),
		Burst: time.Duration(f.number("burst")) * time.Millisecond, Weight: int(f.number("weight")),
		RateLevel: f.number("rate-level"), CostLevel: f.number("cost-level"),
		Running: int(f.number("running")), Calls: f.number("calls"), Cost: f.number("cost"),
		ActiveQueues: int(f.number("active-queues")), WaitingQueues: int(f.number("waiting-queues")),
	}
	for _, task := range list(f["tasks"]) {
		limit.Tasks = append(limit.Tasks, text(task))
	}
	for _, row := range list(f["queues"]) {
		queue := fieldsOf(row)
		limit.Queues = append(limit.Queues, LimitQueue{
			Name: queue.text("name"), Running: int(queue.number("running")),
			Calls: queue.number("calls"), Cost: queue.number("cost"), Waiting: queue.number("waiting") == 1,
		})
	}
	return limit
}
