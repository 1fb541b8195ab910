package disque

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	masterName = "disque"
	// dialLimit bounds the search for a node that answers.
	dialLimit = 10 * time.Second
	// avoidFor is how long a node is tried last after it has been silent, or has refused the login.
	avoidFor = 30 * time.Second
	// tlsAlert is the first byte of a TLS alert.
	tlsAlert = 21
)

// A login has the credentials and the name of a client's connections.
type login struct{ user, password, name string }

// A dialer finds nodes, and opens connections to them.
//
// Every node serves every command, so it takes another node if the preferred one fails. That also makes it work behind
// a load balancer, where the nodes' own addresses are unreachable.
type dialer struct {
	seeds    []string
	login    login
	tls      *tls.Config
	versions versionCheck
	// open ends when the client is closed, and all connections end with it.
	open context.Context
	// foundNoNode says that no node has answered the last attempt to connect, nor any command since.
	foundNoNode atomic.Bool

	mutex     sync.Mutex
	members   []string
	avoidedAt map[string]time.Time
	// checkedAt is when the latest check of all nodes began, and checked is closed when it has ended.
	checkedAt time.Time
	checked   chan struct{}
}

// dialMaster connects to the node that the preferred one names as the Sentinel master.
func (d *dialer) dialMaster(preferred string) (*connection, error) {
	return d.dialAny(preferred, func(ctx context.Context, address string) (*connection, error) {
		asked, master, err := d.dialAndAsk(ctx, address)
		if err != nil {
			return nil, err
		}
		if moved := d.moveTo(master, asked); moved != nil {
			asked.close()
			return moved, nil
		}
		return asked, nil
	})
}

// moveTo connects to the master. It returns nil if the present connection goes there already, or if the master fails.
func (d *dialer) moveTo(master string, present *connection) *connection {
	if master == present.address || d.isAvoided(master) {
		return nil
	}
	ctx, cancel := context.WithTimeout(d.open, silenceLimit)
	defer cancel()
	moved, _, err := d.dialAndAsk(ctx, master)
	d.noteFailure(master, err)
	return moved
}

// dialAndAsk connects to a node, and asks it for the master. A node that cannot name one is not fit for use.
func (d *dialer) dialAndAsk(ctx context.Context, address string) (asked *connection, master string, err error) {
	if asked, err = d.dialNode(ctx, address); err != nil {
		return nil, "", err
	}
	if master, err = askForMaster(asked); err != nil {
		asked.close()
		return nil, "", err
	}
	return asked, master, nil
}

func askForMaster(asked *connection) (string, error) {
	reply, err := asked.exchange(silenceLimit, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", masterName)
	return net.JoinHostPort(text(item(reply, 0)), text(item(reply, 1))), err
}

// dialAny tries the nodes in turn. If all fail, a refused login is the error only if each node that answers refuses it.
func (d *dialer) dialAny(preferred string, dial func(context.Context, string) (*connection, error)) (*connection, error) {
	ctx, cancel := context.WithTimeout(d.open, dialLimit)
	defer cancel()
	var temporary, refused, unanswered error
	candidates := d.candidates(preferred)
	for index, address := range candidates {
		limit := silenceLimit
		if index == len(candidates)-1 {
			limit = dialLimit
		}
		limited, cancel := context.WithTimeout(ctx, limit)
		opened, err := dial(limited, address)
		cancel()
		if err == nil {
			return opened, nil
		}
		d.noteFailure(address, err)
		switch {
		case !isReply(err) && unanswered == nil:
			unanswered = fmt.Errorf("%w: %w", ErrUnreachable, err)
		case !isReply(err):
			// errors.Join would give each node a line in the log.
			unanswered = fmt.Errorf("%w; %w", unanswered, err)
		case isTemporary(err):
			temporary = err
		default:
			refused = err
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, cmp.Or(temporary, refused, unanswered)
}

// startCheck updates foundNoNode in the background, unless it has just begun to do so.
func (d *dialer) startCheck() {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	if time.Since(d.checkedAt) < silenceLimit {
		return
	}
	checked := make(chan struct{})
	d.checkedAt, d.checked = time.Now(), checked
	go func() {
		defer close(checked)
		d.foundNoNode.Store(!d.isAnyNodeUp())
	}()
}

// awaitCheck waits for the latest check, unless an outage is known already or ctx ends. Call startCheck first.
func (d *dialer) awaitCheck(ctx context.Context) {
	if d.foundNoNode.Load() {
		return
	}
	d.mutex.Lock()
	checked := d.checked
	d.mutex.Unlock()
	select {
	case <-checked:
	case <-ctx.Done():
	}
}

// isAnyNodeUp tries all nodes at once. If they are all silent, dialAny takes much longer to find that out.
func (d *dialer) isAnyNodeUp() bool {
	nodes := d.candidates(d.seeds[0])
	answers := make(chan bool, len(nodes))
	for _, address := range nodes {
		go func() {
			ctx, cancel := context.WithTimeout(d.open, silenceLimit)
			defer cancel()
			opened, err := d.dialNode(ctx, address)
			if err == nil {
				opened.close()
			}
			d.avoidIfUnfit(address, err)
			answers <- err == nil || isReply(err)
		}()
	}
	for range nodes {
		if <-answers {
			return true
		}
	}
	return false
}

// candidates returns the preferred node and then the others. Avoided ones come last, the oldest failure first.
func (d *dialer) candidates(preferred string) (nodes []string) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	for _, node := range slices.Concat([]string{preferred}, d.seeds, d.members) {
		if !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	maps.DeleteFunc(d.avoidedAt, func(_ string, at time.Time) bool { return time.Since(at) > avoidFor })
	slices.SortStableFunc(nodes, func(a, b string) int { return d.avoidedAt[a].Compare(d.avoidedAt[b]) })
	return nodes
}

// dialNode connects to one node, logs in, and learns the other nodes from it.
func (d *dialer) dialNode(ctx context.Context, address string) (*connection, error) {
	socket, err := d.dialSocket(ctx, address)
	if err != nil {
		return nil, err
	}
	opened := newConnection(address, socket, d.login)
	opened.client.AddHook(helloHook{&d.versions, address})
	// go-redis logs in before the first command.
	others, err := opened.exchange(silenceLimit, "SENTINEL", "SENTINELS", masterName)
	if err == nil || hasCode(err, unfitNode...) {
		d.learn(addressesOf(list(others)))
		return opened, nil
	}
	opened.close()
	// A TLS port answers plain text with an alert, or just closes the connection.
	if d.tls == nil && (socket.firstByte == tlsAlert || socket.firstByte == 0 && !isSilence(err)) {
		return nil, fmt.Errorf("%s has closed the connection; if it expects TLS, use disques:// (%w)", address, err)
	}
	return nil, err
}

func (d *dialer) dialSocket(ctx context.Context, address string) (*socket, error) {
	stream, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	tcp := stream.(*net.TCPConn)
	if d.tls != nil {
		config := d.tls.Clone()
		if config.ServerName == "" {
			config.ServerName, _, _ = net.SplitHostPort(address)
		}
		encrypted := tls.Client(tcp, config)
		if err := encrypted.HandshakeContext(ctx); err != nil {
			tcp.Close()
			return nil, err
		}
		stream = encrypted
	}
	forget := context.AfterFunc(d.open, func() { tcp.Close() })
	return &socket{Conn: stream, tcp: tcp, forget: forget, woken: make(chan struct{}, 1)}, nil
}

// addressesOf reads the records of SENTINEL SENTINELS.
func addressesOf(records []any) (addresses []string) {
	for _, record := range records {
		node := fieldsOf(record)
		addresses = append(addresses, net.JoinHostPort(node.text("ip"), node.text("port")))
	}
	return addresses
}

func (d *dialer) learn(members []string) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	if len(members) > 0 {
		d.members = members
	}
}

// noteFailure records a node's failure. After a silence it checks the other nodes, so that an outage is known by the
// time that the first call times out.
func (d *dialer) noteFailure(address string, err error) {
	d.avoidIfUnfit(address, err)
	if isSilence(err) {
		d.startCheck()
	}
}

// noteReply records that a node has answered a command.
func (d *dialer) noteReply() {
	// Reading first keeps the cores from competing for the flag.
	if d.foundNoNode.Load() {
		d.foundNoNode.Store(false)
	}
}

// avoidIfUnfit avoids a node that has been silent, or has refused the login. Other failures cost little to repeat.
func (d *dialer) avoidIfUnfit(address string, err error) {
	if isSilence(err) || isReply(err) && !isTemporary(err) {
		d.mutex.Lock()
		defer d.mutex.Unlock()
		d.avoidedAt[address] = time.Now()
	}
}

func (d *dialer) isAvoided(address string) bool {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	return time.Since(d.avoidedAt[address]) <= avoidFor
}

// isReply reports whether err is an error reply of a node.
func isReply(err error) bool {
	_, ok := errors.AsType[*ServerError](err)
	return ok
}
