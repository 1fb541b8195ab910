package disque

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// The pause between two tries doubles from firstPause to longestPause.
	firstPause, longestPause = 25 * time.Millisecond, 500 * time.Millisecond
	// probeLimit is how long calls fail at once in an outage, before one of them tries again.
	probeLimit = 10 * time.Second
)

// unfitNode has the codes of a node that cannot serve a command, although another one may.
var unfitNode = []string{"LEAVING", "LOADING", "IDONTKNOW", "NOREPL", "MISCONF", "IOERR"}

// waitingCommands wait for an event instead of having an effect, so they are of no use once their caller has left.
var waitingCommands = []string{"GETJOB", "QREAD", "WAITJOB"}

var errCallTimeout = errors.New("the call's timeout has passed")

// A route says how a command is sent.
type route struct {
	// blocks is how long the node may take to reply, beyond silenceLimit.
	blocks time.Duration
	// awaitsReply makes a command that is already written outlast its context, until the reply or the node's silence.
	awaitsReply bool
	// endsOnlyAtDeadline says that nothing can cancel the context earlier.
	endsOnlyAtDeadline bool
	// awaitsReplicas keeps a job that states its replicas at a node that is late but alive. A resend would be confirmed
	// with fewer.
	awaitsReplicas bool
}

// isInterruptible reports whether the end of ctx must end the caller's wait for a reply.
func (r route) isInterruptible(ctx context.Context) bool {
	// Watching a context costs CPU time, and is needless if the node's silence would show first.
	if r.awaitsReply || r.endsOnlyAtDeadline && timeLeft(ctx) > r.blocks+2*silenceLimit {
		return false
	}
	return ctx.Done() != nil
}

// send sends a command once. An error wraps ErrUnreachable, ErrReplyLost or ErrClosed, or is a *ServerError.
func (c *Client) send(ctx context.Context, route route, command string, arguments ...any) (any, error) {
	if c.capture != nil {
		return nil, errNoServer
	}
	for ctx.Err() == nil {
		if c.isClosed() {
			return nil, ErrClosed
		}
		taken, isNew, err := c.master.get(ctx)
		if err != nil && c.isClosed() {
			return nil, ErrClosed
		} else if err != nil {
			return nil, err
		}
		if ctx.Err() != nil {
			c.master.put(taken)
			break
		}
		var reply any
		var finish func() error
		stopWaiting := func() {}
		if route.awaitsReplicas {
			stopWaiting = c.waitWhileAlive(ctx, taken)
		}
		if timeout := route.blocks + silenceLimit; route.isInterruptible(ctx) {
			reply, finish, err = taken.exchangeUntil(ctx, timeout, command, arguments...)
		} else {
			reply, err = taken.exchange(timeout, command, arguments...)
		}
		stopWaiting()
		if finish != nil {
			c.abandon(taken, command, finish)
			return nil, &endedError{ErrReplyLost, ctx.Err()}
		}
		// The node may have closed a connection while that was idle. The next one is tried at once.
		if err == nil || isReply(err) || taken.socket.isWritten || isNew {
			return reply, c.settle(taken, err)
		}
		taken.close()
	}
	return nil, endedUnsent(ctx)
}

// abandon lets a command whose caller has left finish in the background, within its timeout. Closing the connection
// would cost a new one, and would make the node drop the jobs that it is still replicating.
func (c *Client) abandon(used *connection, command string, finish func() error) {
	if slices.Contains(waitingCommands, strings.ToUpper(command)) || !c.abandoned.tryEnter() {
		used.abort()
		return
	}
	go func() {
		defer c.abandoned.leave()
		c.settle(used, finish())
	}()
}

// settle keeps or closes the connection of a command that has ended, and returns the error of send.
func (c *Client) settle(used *connection, err error) error {
	if err == nil {
		c.dialer.noteReply()
		c.master.put(used)
		return nil
	}
	if isReply(err) {
		c.dialer.noteReply()
		if hasCode(err, unfitNode...) {
			c.master.retire(used)
		}
		c.master.put(used)
		if hasCode(err, "IOERR") {
			return fmt.Errorf("%w: %w", ErrReplyLost, err)
		}
		return err
	}
	used.close()
	switch isWritten := used.socket.isWritten; {
	case c.isClosed() && isWritten:
		return fmt.Errorf("%w: %w", ErrReplyLost, ErrClosed)
	case c.isClosed():
		return ErrClosed
	case isWritten:
		c.master.discard(used, err)
		return fmt.Errorf("%w: %w", ErrReplyLost, err)
	}
	return fmt.Errorf("%w: %w", ErrUnreachable, err)
}

// sendUnrepeatable waits for the reply until the deadline of ctx. A PING first finds a connection that works, because
// a command on a dead one would have to count as lost.
func (c *Client) sendUnrepeatable(ctx context.Context, command string, arguments ...any) (any, error) {
	if _, err := c.send(ctx, route{}, "PING"); err != nil && !isReply(err) {
		return nil, unsent(ctx, err)
	}
	return c.send(ctx, c.untilDeadline(ctx), command, arguments...)
}

func (c *Client) untilDeadline(ctx context.Context) route {
	return route{blocks: timeLeft(ctx)}
}

// unsent turns the lost reply to a preliminary command into an error that says that the call has had no effect.
func unsent(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, ErrClosed):
		return ErrClosed
	case !errors.Is(err, ErrReplyLost):
		return err
	case ctx.Err() == context.Canceled:
		return endedUnsent(ctx)
	case ctx.Err() != nil:
		return fmt.Errorf("%w: %w", ErrUnreachable, ctx.Err())
	}
	// The error is only quoted, so that the result is not ErrReplyLost too.
	return fmt.Errorf("%w: %v", ErrUnreachable, err)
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
		reply, err = c.send(ctx, route{}, command, arguments...)
		return err
	}, isTemporary)
	return reply, err
}

// administer sends a command that may wait for a disk or for other nodes, once.
func (c *Client) administer(ctx context.Context, command string, arguments ...any) (any, error) {
	return c.send(ctx, route{blocks: defaultEnqueueTimeout}, command, arguments...)
}

// produce runs the commands of a producer's call under one deadline. The time begins once the call has its turn, so a
// burst fails no call while the cluster answers. Once a call has timed out and no node answers, the others fail at once.
func (c *Client) produce(ctx context.Context, timeout time.Duration, call func(context.Context) error) error {
	isQueued := !c.producers.tryEnter()
	if isQueued {
		if err := c.producers.enter(ctx); err != nil {
			return err
		}
	}
	defer c.producers.leave()
	// A call that takes the place of one that has timed out would otherwise wait for a second timeout.
	if isQueued && c.isProbing.Load() {
		c.dialer.awaitCheck(ctx)
	}
	if c.isProbing.Load() && c.dialer.foundNoNode.Load() {
		return fmt.Errorf("%w: an earlier call has timed out, and no node has answered since", ErrUnreachable)
	}
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, timeout, errCallTimeout)
		defer cancel()
	}
	err := call(ctx)
	hasNoAnswer := errors.Is(err, ErrUnreachable) || errors.Is(err, ErrReplyLost)
	if hasNoAnswer && context.Cause(ctx) == errCallTimeout {
		c.dialer.startCheck()
		if c.isProbing.CompareAndSwap(false, true) {
			go c.probe()
		}
	}
	return err
}

// probe ends once a node answers, or after its limit.
func (c *Client) probe() {
	defer c.isProbing.Store(false)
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

// tryEnter reports whether the lane had a free place, and takes it.
func (l lane) tryEnter() bool {
	select {
	case l <- struct{}{}:
		return true
	default:
		return false
	}
}

func (l lane) enter(ctx context.Context) error {
	// A select with a single channel costs far less.
	if l.tryEnter() {
		return nil
	}
	select {
	case l <- struct{}{}:
		return nil
	case <-ctx.Done():
		return endedUnsent(ctx)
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
