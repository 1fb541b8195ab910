package disque

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	// The pause between two tries doubles from firstPause to longestPause.
	firstPause, longestPause = 25 * time.Millisecond, 500 * time.Millisecond
	// probeLimit is how long calls fail at once in an outage, before one of them tries again.
	probeLimit = 10 * time.Second
)

// unfitNode has the codes of a node that cannot serve a command, although another one may.
var unfitNode = []string{"LEAVING", "LOADING", "IDONTKNOW", "NOREPL", "MISCONF", "IOERR"}

var errCallTimeout = errors.New("the call's timeout has passed")

// A route says how a command is sent.
type route struct {
	via *redis.Client
	// awaitsReply makes a command that is already written outlast its context, until the reply or the read timeout.
	awaitsReply bool
}

// send sends a command once. An error wraps ErrUnreachable, ErrReplyLost or ErrClosed, or is a *ServerError.
func (c *Client) send(ctx context.Context, route route, command string, arguments ...any) (any, error) {
	for ctx.Err() == nil {
		name := &gate{ctx: ctx, command: command}
		reply, err := exchange(ctx, route, name, arguments)
		if err == nil || err == redis.Nil {
			return reply, nil
		}
		if !errors.Is(err, errRetired) || c.dialer.open.Err() != nil {
			return nil, c.classify(ctx, err, !name.shut())
		}
	}
	return nil, fmt.Errorf("%w: %w", ErrUnreachable, ctx.Err())
}

// exchange calls go-redis, which ignores a cancellation while it waits for a reply. So that wait takes a goroutine.
func exchange(ctx context.Context, route route, name *gate, arguments []any) (any, error) {
	words := append([]any{name}, arguments...)
	if route.awaitsReply {
		return route.via.Do(ctx, words...).Result()
	}
	done := make(chan *redis.Cmd, 1)
	go func() { done <- route.via.Do(ctx, words...) }()
	select {
	case command := <-done:
		return command.Result()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (c *Client) classify(ctx context.Context, err error, isWritten bool) error {
	if reply, ok := errors.AsType[redis.Error](err); ok {
		code, _, _ := strings.Cut(reply.Error(), " ")
		err = &ServerError{code, reply.Error()}
		if hasCode(err, unfitNode...) {
			c.dialer.retireAll()
		}
		if code == "IOERR" {
			return fmt.Errorf("%w: %w", ErrReplyLost, err)
		}
		return err
	}
	switch isClosed := c.dialer.open.Err() != nil; {
	case isClosed && isWritten:
		return fmt.Errorf("%w: %w", ErrReplyLost, ErrClosed)
	case isClosed:
		return ErrClosed
	case !isWritten:
		return fmt.Errorf("%w: %w", ErrUnreachable, err)
	case ctx.Err() == nil:
		c.dialer.retireAll()
	}
	return fmt.Errorf("%w: %w", ErrReplyLost, err)
}

// A gate is the first word of a command. go-redis marshals it just before it writes the command, which shows whether a
// failed command may have reached a node. Once it is shut or its context has ended, the command is not written.
type gate struct {
	ctx     context.Context
	command string
	state   atomic.Int32
}

const (
	gateOpen = iota
	gatePassed
	gateShut
)

func (g *gate) String() string { return g.command }

func (g *gate) MarshalBinary() ([]byte, error) {
	if g.ctx.Err() != nil && g.shut() {
		return nil, g.ctx.Err()
	}
	if g.state.CompareAndSwap(gateOpen, gatePassed); g.state.Load() == gateShut {
		return nil, context.Canceled
	}
	return []byte(g.command), nil
}

// shut reports whether the command has not been written.
func (g *gate) shut() bool {
	g.state.CompareAndSwap(gateOpen, gateShut)
	return g.state.Load() == gateShut
}

// sendUnrepeatable waits for the reply until the deadline of ctx. A PING first finds a connection that works, because
// a command on a dead one would have to count as lost.
func (c *Client) sendUnrepeatable(ctx context.Context, command string, arguments ...any) (any, error) {
	if _, err := c.send(ctx, route{via: c.master}, "PING"); errors.Is(err, ErrReplyLost) {
		return nil, fmt.Errorf("%w: PING: %v", ErrUnreachable, err)
	} else if errors.Is(err, ErrUnreachable) {
		return nil, err
	}
	return c.send(ctx, c.untilDeadline(ctx), command, arguments...)
}

func (c *Client) untilDeadline(ctx context.Context) route {
	return route{via: c.master.WithTimeout(timeLeft(ctx))}
}

// timeLeft is the time until the deadline of ctx. One command never waits for more than a day.
func timeLeft(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return max(time.Until(deadline), time.Millisecond)
	}
	return day
}

// isTemporary reports whether the command may succeed later, or at another node.
func isTemporary(err error) bool {
	if errors.Is(err, ErrClosed) {
		return false
	}
	return errors.Is(err, ErrUnreachable) || errors.Is(err, ErrReplyLost) || hasCode(err, unfitNode...) ||
		hasText(err, "did not answer", "max number of clients reached", "A spilled body is being read")
}

// retry calls try until it succeeds, its error is not repeatable, or ctx ends.
func (c *Client) retry(ctx context.Context, try func() error, isRepeatable func(error) bool) error {
	var previous error
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		err := try()
		if err == nil || !isRepeatable(err) {
			return err
		}
		// A try that the deadline has cut short says less about the cause than the one before it.
		if ctx.Err() != nil && previous != nil && errors.Is(err, ErrUnreachable) {
			err = previous
		}
		if previous = err; !sleep(ctx, pause) {
			if errors.Is(err, ctx.Err()) {
				return err
			}
			return fmt.Errorf("%w (%w)", err, ctx.Err())
		}
	}
}

// ask sends a command that is safe to repeat, until it has an answer or ctx ends.
func (c *Client) ask(ctx context.Context, command string, arguments ...any) (reply any, err error) {
	err = c.retry(ctx, func() (err error) {
		reply, err = c.send(ctx, route{via: c.master}, command, arguments...)
		return err
	}, isTemporary)
	return reply, err
}

// produce runs the commands of a producer's call under one deadline. The time begins once the call has its turn, so a
// burst fails no call while the cluster answers. If it does not, the first timeout fails the waiting calls too.
func (c *Client) produce(ctx context.Context, timeout time.Duration, call func(context.Context) error) error {
	if err := c.producers.enter(ctx); err != nil {
		return err
	}
	defer c.producers.leave()
	if c.isInOutage.Load() {
		return fmt.Errorf("%w: an earlier call has timed out, and no node has answered since", ErrUnreachable)
	}
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, timeout, errCallTimeout)
		defer cancel()
	}
	err := call(ctx)
	hasNoAnswer := errors.Is(err, ErrUnreachable) || errors.Is(err, ErrReplyLost)
	if hasNoAnswer && context.Cause(ctx) == errCallTimeout && c.isInOutage.CompareAndSwap(false, true) {
		go c.probe()
	}
	return err
}

func (c *Client) probe() {
	defer c.isInOutage.Store(false)
	ctx, cancel := context.WithTimeout(c.dialer.open, probeLimit)
	defer cancel()
	c.ask(ctx, "PING")
}

// sleep reports whether the whole time has passed before ctx ended.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-time.After(duration):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// A lane is a semaphore that limits the connections of one kind of command.
type lane chan struct{}

func (l lane) enter(ctx context.Context) error {
	select {
	case l <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrUnreachable, ctx.Err())
	}
}

func (l lane) leave() { <-l }

// sendIn sends a command once, when the lane has a connection for it.
func (c *Client) sendIn(ctx context.Context, lane lane, route route, command string, arguments ...any) (any, error) {
	if err := lane.enter(ctx); err != nil {
		return nil, err
	}
	defer lane.leave()
	return c.send(ctx, route, command, arguments...)
}
