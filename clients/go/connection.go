package disque

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

const (
	// silenceLimit is how long a node may take to connect, or to answer a command that does not block.
	silenceLimit = 1500 * time.Millisecond
	// largeReply is the number of bytes from which a reply may take any time, as long as it keeps arriving.
	largeReply = 64 << 10
)

// A connection carries one command at a time to one node.
//
// It is a go-redis client with a single socket. go-redis cannot be interrupted while it waits for a reply, and does not
// say whether a failed command was written. Owning the socket gives both.
type connection struct {
	address  string
	socket   *socket
	client   *redis.Client
	openedAt time.Time
	// generation is that of the pool when the connection joined it.
	generation int
	// hasFetched says that the last reply was that of a GETJOB.
	hasFetched bool
}

func newConnection(address string, socket *socket, login login) *connection {
	client := redis.NewClient(&redis.Options{
		Addr: address, Username: login.user, Password: login.password, ClientName: login.name,
		// If go-redis closes the socket and dials again, it gets the closed one, so the command fails unwritten.
		Dialer:   func(context.Context, string, string) (net.Conn, error) { return socket, nil },
		Protocol: 2, DisableIdentity: true, PoolSize: 1, PipelinePoolSize: -1, ConnMaxIdleTime: -1,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		// Only this package knows which commands are safe to repeat.
		MaxRetries: -1,
	})
	return &connection{address: address, socket: socket, client: client, openedAt: time.Now()}
}

// exchange sends a command, and waits for its reply until the timeout or the end of ctx. An error reply is returned as
// a *ServerError. After any other error, or once isOpen reports false, the connection is of no further use.
func (c *connection) exchange(ctx context.Context, timeout time.Duration, command string, arguments ...any) (any, error) {
	c.socket.begin(timeout)
	if ctx.Done() != nil {
		interrupt := c.socket.Close
		// A node that sees a reset soon after a delivery takes those jobs back, although they are running.
		if c.hasFetched {
			interrupt = c.socket.closeWithoutReset
		}
		stop := context.AfterFunc(ctx, func() { interrupt() })
		defer func() {
			if !stop() {
				interrupt()
			}
		}()
	}
	c.hasFetched = strings.EqualFold(command, "GETJOB")

	words := append(make([]any, 0, 1+len(arguments)), command)
	reply, err := c.client.Do(context.Background(), append(words, arguments...)...).Result()
	if err == nil || err == redis.Nil {
		return reply, nil
	}
	if refusal, ok := errors.AsType[redis.Error](err); ok {
		code, _, _ := strings.Cut(refusal.Error(), " ")
		return nil, &ServerError{code, refusal.Error()}
	}
	return nil, err
}

func (c *connection) isOpen() bool { return !c.socket.isClosed.Load() }

func (c *connection) close() {
	c.socket.Close()
	c.client.Close()
}

// isSilence reports whether a node has exceeded the time to connect or to answer.
func isSilence(err error) bool {
	return errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded)
}

// A socket is the stream that go-redis uses, with or without TLS. It sets its own deadlines.
type socket struct {
	net.Conn
	tcp *net.TCPConn
	// forget releases the function that closes the socket together with the client.
	forget   func() bool
	isClosed atomic.Bool
	// firstByte is the first one that the node has sent, or else 0.
	firstByte byte

	// These fields describe the current command.
	timeout   time.Duration
	isWritten bool
	received  atomic.Int64
}

func (s *socket) begin(timeout time.Duration) {
	s.timeout, s.isWritten = timeout, false
	s.received.Store(0)
	s.allow(timeout)
}

func (s *socket) allow(timeout time.Duration) { s.tcp.SetDeadline(time.Now().Add(timeout)) }

func (s *socket) Write(data []byte) (int, error) {
	// Each step of a login, and each part of a large command, gets the whole time.
	if s.isWritten {
		s.allow(s.timeout)
	}
	count, err := s.Conn.Write(data)
	s.isWritten = s.isWritten || count > 0
	return count, err
}

func (s *socket) Read(buffer []byte) (int, error) {
	count, err := s.Conn.Read(buffer)
	if s.firstByte == 0 && count > 0 {
		s.firstByte = buffer[0]
	}
	if s.received.Add(int64(count)) > largeReply {
		s.allow(silenceLimit)
	}
	return count, err
}

// Close resets the connection if a reply is outstanding, which keeps the kernel from delivering the command later.
func (s *socket) Close() error {
	if s.isClosed.Swap(true) {
		return nil
	}
	if s.received.Load() == 0 {
		s.tcp.SetLinger(0)
	}
	return s.closeWithoutReset()
}

func (s *socket) closeWithoutReset() error {
	s.isClosed.Store(true)
	s.forget()
	return s.tcp.Close()
}

// SyscallConn lets go-redis find out that the node has closed the connection, before it writes a command.
func (s *socket) SyscallConn() (syscall.RawConn, error) { return s.tcp.SyscallConn() }

func (s *socket) SetDeadline(time.Time) error      { return nil }
func (s *socket) SetReadDeadline(time.Time) error  { return nil }
func (s *socket) SetWriteDeadline(time.Time) error { return nil }
