package disque

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// silenceLimit is how long a node may take to connect, or to answer a command that does not block.
	silenceLimit = 1500 * time.Millisecond
	// avoidFor is how long a node that has exceeded that limit is tried last.
	avoidFor = 30 * time.Second
	// largeReply is the number of bytes from which a reply may take any time, as long as it keeps arriving.
	largeReply = 64 << 10
)

var errRetired = errors.New("the connection is retired")

// A dialer opens the connections that go-redis asks for.
//
// Every node serves every command, so it takes another node if the requested one refuses or has been silent. By itself,
// go-redis would wait for a frozen node four times in a row, and could not work behind a load balancer, where the
// master's own address is unreachable.
type dialer struct {
	seeds []string
	tls   *tls.Config
	// open ends when the client is closed, and all connections end with it.
	open context.Context
	// generation counts the calls of retireAll.
	generation atomic.Int64

	mutex    sync.Mutex
	members  []string
	silentAt map[string]time.Time
}

func (d *dialer) dial(ctx context.Context, _, requested string) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(d.open, cancel)()
	var failures error
	candidates := d.candidates(requested)
	for index, node := range candidates {
		limited, cancel := context.WithTimeout(ctx, silenceLimit)
		if index == len(candidates)-1 {
			limited = ctx
		}
		opened, err := d.dialNode(limited, node)
		cancel()
		if err == nil || ctx.Err() != nil {
			return opened, err
		}
		if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
			d.avoid(node)
		}
		// go-redis logs this error for every try, and errors.Join would give each node a line.
		if failures != nil {
			err = fmt.Errorf("%w; %w", failures, err)
		}
		failures = err
	}
	return nil, failures
}

// candidates returns the requested node and then the others. Those that were silent come last, oldest silence first.
func (d *dialer) candidates(requested string) (nodes []string) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	for _, node := range slices.Concat([]string{requested}, d.seeds, d.members) {
		if !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	maps.DeleteFunc(d.silentAt, func(_ string, at time.Time) bool { return time.Since(at) > avoidFor })
	slices.SortStableFunc(nodes, func(a, b string) int { return d.silentAt[a].Compare(d.silentAt[b]) })
	return nodes
}

func (d *dialer) dialNode(ctx context.Context, node string) (net.Conn, error) {
	socket, err := new(net.Dialer).DialContext(ctx, "tcp", node)
	if err != nil {
		return nil, err
	}
	plain := &connection{TCPConn: socket.(*net.TCPConn), dialer: d, node: node, generation: d.generation.Load()}
	plain.forget = context.AfterFunc(d.open, func() { socket.Close() })
	if d.tls == nil {
		return plain, nil
	}
	config := d.tls.Clone()
	if config.ServerName == "" {
		config.ServerName, _, _ = net.SplitHostPort(node)
	}
	encrypted := tls.Client(plain, config)
	if err := encrypted.HandshakeContext(ctx); err != nil {
		plain.Close()
		return nil, err
	}
	return encrypted, nil
}

func (d *dialer) learn(members []string) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	if len(members) > 0 {
		d.members = members
	}
}

func (d *dialer) avoid(node string) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	d.silentAt[node] = time.Now()
}

// retireAll makes go-redis ask for the master again: each open connection fails before it writes another command.
// Replies that are under way still arrive.
func (d *dialer) retireAll() { d.generation.Add(1) }

// A connection tells its dialer when its node is silent.
type connection struct {
	*net.TCPConn
	dialer     *dialer
	node       string
	generation int64
	forget     func() bool
	// received counts the bytes since the last command.
	received atomic.Int64
}

func (c *connection) Write(data []byte) (int, error) {
	if c.generation != c.dialer.generation.Load() {
		return 0, errRetired
	}
	c.received.Store(0)
	return c.TCPConn.Write(data)
}

func (c *connection) Read(buffer []byte) (int, error) {
	began := time.Now()
	count, err := c.TCPConn.Read(buffer)
	if c.received.Add(int64(count)) > largeReply && err == nil {
		err = c.SetReadDeadline(time.Now().Add(silenceLimit))
	}
	// go-redis also polls connections, with very short deadlines.
	if errors.Is(err, os.ErrDeadlineExceeded) && time.Since(began) > silenceLimit/2 {
		c.dialer.avoid(c.node)
		c.dialer.retireAll()
	}
	return count, err
}

func (c *connection) Close() error {
	c.forget()
	// A reset keeps the kernel from delivering a command that the caller has given up. After a reply, it would make the
	// node take back the jobs in that reply.
	if c.received.Load() == 0 {
		c.SetLinger(0)
	}
	return c.TCPConn.Close()
}
