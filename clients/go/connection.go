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
	// followsFetch says that the present command is the first after a GETJOB.
	followsFetch bool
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

// exchange sends a command, and waits for its reply until the timeout. An error reply is returned as a *ServerError.
// After any other error, or once isOpen reports false, the connection is of no further use.
func (c *connection) exchange(timeout time.Duration, command string, arguments ...any) (any, error) {
	return c.roundTrip(c.prepare(timeout, command, arguments))
}

// prepare begins a command's timeout, and returns its words.
func (c *connection) prepare(timeout time.Duration, command string, arguments []any) []any {
	c.socket.begin(timeout)
	c.followsFetch, c.hasFetched = c.hasFetched, strings.EqualFold(command, "GETJOB")
	return append(append(make([]any, 0, 1+len(arguments)), command), arguments...)
}

func (c *connection) roundTrip(words []any) (any, error) {
	reply, err := c.client.Do(context.Background(), words...).Result()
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
	// woken says that the end of a context has moved the deadline of a read.
	woken chan struct{}

	// These fields describe the current command.
	timeout   time.Duration
	deadline  time.Time
	isWritten bool
	received  atomic.Int64
	// interruption is nil, or else the context that ends the wait for the reply. isInterrupted says that it has done so.
	interruption  context.Context
	isInterrupted bool
}

func (s *socket) begin(timeout time.Duration) {
	s.timeout, s.isWritten, s.isInterrupted = timeout, false, false
	s.received.Store(0)
	s.allow(timeout)
}

func (s *socket) allow(timeout time.Duration) {
	s.deadline = time.Now().Add(timeout)
	s.tcp.SetDeadline(s.deadline)
}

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
	if s.interruption != nil {
		return s.readUntil(s.interruption, buffer)
	}
	return s.read(buffer)
}

func (s *socket) read(buffer []byte) (int, error) {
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
