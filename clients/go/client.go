package disque

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

const (
	masterName = "disque"
	// poolSize is so large that only the lanes limit the connections.
	poolSize = 4096
	// maxIdle exceeds the lanes of producers, renewals and reports together. go-redis would keep every connection.
	maxIdle = 100
	// dialLimit bounds the search for the master together with the connection to it.
	dialLimit = 10 * time.Second
	// fetchTimeout is the TIMEOUT of GETJOB, and so the time that an idle worker takes to stop.
	fetchTimeout = time.Second
)

// A Client is a pool of connections to a cluster. Goroutines and workers can share it.
type Client struct {
	address  address
	settings settings
	dialer   *dialer
	close    context.CancelFunc
	// master and fetching share their connections, and differ in how long they wait for a reply.
	master, fetching *redis.Client
	// Each kind of command has its own share of the connections, so that none waits for another kind.
	producers, waits, renewals, reports lane
	// isInOutage makes the calls of producers fail at once, while a probe looks for a node.
	isInOutage atomic.Bool
	// policies has a policy for each queue name, and warned a key for each warning that is logged only once.
	policies, warned sync.Map

	mutex sync.Mutex
	// nodes has the clients for single nodes, by address.
	nodes map[string]*redis.Client
}

// Open returns a client for an address such as "localhost" or "disque://user:password@queue-1:7711,queue-2".
// The scheme disques:// turns TLS on. The client connects when it is first used, and discovers the other nodes.
//
// It takes the options [TLS], [QueuePrefix] and [Logger].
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
		address: parsed, settings: chosen, nodes: map[string]*redis.Client{},
		producers: make(lane, 32), waits: make(lane, 256), renewals: make(lane, 16), reports: make(lane, 32),
		dialer: &dialer{seeds: parsed.seeds, tls: chosen.tls, silentAt: map[string]time.Time{}},
	}
	c.dialer.open, c.close = context.WithCancel(context.Background())
	c.master = redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName: masterName, SentinelAddrs: parsed.seeds, ClientName: connectionName(),
		Username: parsed.user, Password: parsed.password, SentinelUsername: parsed.user, SentinelPassword: parsed.password,
		Dialer: c.dialer.dial, OnConnect: c.learnMembers, Protocol: 2, DisableIdentity: true,
		DialTimeout: dialLimit, ReadTimeout: silenceLimit, PoolSize: poolSize, MaxIdleConns: maxIdle, PipelinePoolSize: -1,
		// Only this package knows which commands are safe to repeat.
		MaxRetries: -1, DialerRetries: 1,
	})
	c.fetching = c.master.WithTimeout(fetchTimeout + silenceLimit)
	return c, nil
}

// Close ends all connections, and the calls that are under way. Let [Worker.Run] return first.
func (c *Client) Close() error {
	c.close()
	c.mutex.Lock()
	defer c.mutex.Unlock()
	// The dialer has closed the sockets, so go-redis can only report that they are closed already.
	for _, node := range c.nodes {
		node.Close()
	}
	c.master.Close()
	return nil
}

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
		case string, []byte, int, int8, int16, int32, int64, uint, uint8, uint16, uint32, uint64, float32, float64:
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

func (c *Client) learnMembers(ctx context.Context, connection *redis.Conn) error {
	reply, err := connection.Do(ctx, "SENTINEL", "SENTINELS", masterName).Result()
	if _, isRefusal := errors.AsType[redis.Error](err); isRefusal {
		return nil
	}
	c.dialer.learn(addressesOf(list(reply)))
	return err
}

// addressesOf reads the records of SENTINEL SENTINELS and SENTINEL MASTER.
func addressesOf(records []any) (addresses []string) {
	for _, record := range records {
		node := fieldsOf(record)
		addresses = append(addresses, net.JoinHostPort(node.text("ip"), node.text("port")))
	}
	return addresses
}

// node returns a client for one node, for what only that node knows.
func (c *Client) node(address string) *redis.Client {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.dialer.open.Err() != nil {
		return c.master
	}
	if c.nodes[address] == nil {
		c.nodes[address] = redis.NewClient(&redis.Options{
			Addr: address, Username: c.address.user, Password: c.address.password, Dialer: c.dialer.dial,
			Protocol: 2, DisableIdentity: true, ReadTimeout: silenceLimit, MaxRetries: -1, DialerRetries: 1,
			PoolSize: poolSize, PipelinePoolSize: -1,
			MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
			// While the node was down, the dialer may have taken another.
			ConnMaxLifetime: 5 * time.Second,
		})
	}
	return c.nodes[address]
}

func (c *Client) warnOnce(logger *slog.Logger, message, queue string) {
	if _, hasWarned := c.warned.LoadOrStore([2]string{message, queue}, true); !hasWarned {
		logger.Warn(message, "queue", queue)
	}
}
