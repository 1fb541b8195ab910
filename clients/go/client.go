package disque

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A Client is a pool of connections to a cluster. Goroutines and workers can share it.
type Client struct {
	settings settings
	dialer   *dialer
	close    context.CancelFunc
	master   *pool
	// capture is nil unless the client records its jobs for a test.
	capture *Capture
	// Each kind of command has its own share of the connections, so that none waits for another kind.
	producers, loneWaits, renewals, reports lane
	// abandoned limits the commands that finish after their callers have left.
	abandoned lane
	waits     *waits
	// isProbing says that a producer's call has timed out, and that no node has answered since.
	isProbing atomic.Bool
	// warned has a key for each warning that is logged only once.
	warned sync.Map
}

// Open returns a client for an address such as "localhost" or "disque://user:password@queue-1:7711,queue-2".
// The scheme disques:// turns TLS on. The client connects when it is first used, and discovers the other nodes.
//
// It takes the options [TLS], [QueuePrefix], [WrapEnqueue] and [Logger].
func Open(address string, options ...Option) (*Client, error) {
	parsed, err := parseAddress(address)
	if err != nil {
		return nil, err
	}
	chosen, err := settings{logger: slog.Default()}.with(forClient, options)
	if err != nil {
		return nil, err
	}
	if parsed.usesTLS && chosen.tls == nil {
		chosen.tls = &tls.Config{}
	}
	c := &Client{
		settings:  chosen,
		producers: make(lane, 32), loneWaits: make(lane, 256), renewals: make(lane, 16), reports: make(lane, 32),
		abandoned: make(lane, 256),
	}
	c.dialer = &dialer{
		seeds: parsed.seeds, login: login{parsed.user, parsed.password, connectionName()}, tls: chosen.tls,
		versions: versionCheck{logger: chosen.logger}, avoidedAt: map[string]time.Time{},
	}
	c.dialer.open, c.close = context.WithCancel(context.Background())
	c.master = newPool(c.dialer, parsed.seeds[0])
	c.waits = newWaits(c)
	return c, nil
}

// Close ends all connections, and the calls that are under way. Let [Worker.Run] return first.
func (c *Client) Close() error {
	c.close()
	c.master.close()
	return nil
}

func (c *Client) isClosed() bool { return c.dialer.open.Err() != nil }

// Do sends any command, and returns its reply as a string, an int64, a []any of those, or nil.
//
// It waits until the deadline of ctx, or for five seconds if there is none, so give a blocking command a deadline after
// its own timeout. A command that may have reached a node is never repeated.
//
// An argument is a string, a []byte, a number or a [time.Duration].
func (c *Client) Do(ctx context.Context, command string, arguments ...any) (any, error) {
	words := make([]any, len(arguments))
	for index, argument := range arguments {
		switch value := argument.(type) {
		case time.Duration:
			if err := checkDuration(value); err != nil {
				return nil, fmt.Errorf("disque: an argument of %s: %w", command, err)
			}
			words[index] = milliseconds(value)
		case []byte:
			// The command may still be written after a cancelled call has returned.
			words[index] = string(value)
		case string, int, int8, int16, int32, int64, uint, uint8, uint16, uint32, uint64, float32, float64:
			words[index] = value
		default:
			return nil, fmt.Errorf("disque: an argument of %s has the type %T, which cannot be sent", command, value)
		}
	}
	limit := defaultEnqueueTimeout
	if deadline, ok := ctx.Deadline(); ok {
		limit = time.Until(deadline)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var reply any
	err := c.retry(ctx, func() (err error) {
		reply, err = c.sendUnrepeatable(ctx, command, words...)
		return err
	}, func(err error) bool { return errors.Is(err, ErrUnreachable) })
	return reply, err
}

// connectionName tells workers apart in the dashboard. Containers can share a host name and a process ID.
func connectionName() string {
	host, _ := os.Hostname()
	host = strings.Map(func(r rune) rune { return min(max(r, '!'), '~') }, cmp.Or(host, "go"))
	var random [4]byte
	rand.Read(random[:])
	return fmt.Sprintf("%s-%x:%d", host, random, os.Getpid())
}

func (c *Client) warnOnce(logger *slog.Logger, message, queue string) {
	if _, hasWarned := c.warned.LoadOrStore([2]string{message, queue}, true); !hasWarned {
		logger.Warn(message, "queue", queue)
	}
}
