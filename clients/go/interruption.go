package disque

// This file lets a caller stop waiting for a reply while the connection stays usable.
//
// go-redis closes a connection whose read has failed. Passing each command to another goroutine would avoid that, but
// adds a quarter to an enqueue's CPU time. So the socket gives go-redis a placeholder for the reply instead.

import (
	"bufio"
	"context"
	"strconv"
	"strings"
	"time"
)

const (
	// largeCommand is the number of bytes from which a command may not fit the kernel's buffer, so that its write blocks.
	largeCommand = 16 << 10
	// wordOverhead estimates the bytes of a number, or of the framing of a string.
	wordOverhead     = 16
	placeholderReply = "+\r\n"
)

// exchangeUntil is like exchange, but returns when ctx ends. It then returns only finish, which waits for the end of
// the command. The connection is busy until finish has returned.
func (c *connection) exchangeUntil(ctx context.Context, timeout time.Duration, command string, arguments ...any) (reply any, finish func() error, err error) {
	words := c.prepare(timeout, command, arguments)
	if sizeOf(words) >= largeCommand {
		return c.roundTripInBackground(ctx, words)
	}
	c.socket.interruption = ctx
	reply, err = c.roundTrip(words)
	c.socket.interruption = nil
	if c.socket.isInterrupted {
		return nil, c.skipReply, nil
	}
	return reply, nil, err
}

func sizeOf(words []any) (size int) {
	for _, word := range words {
		text, _ := word.(string)
		size += len(text) + wordOverhead
	}
	return size
}

// roundTripInBackground serves commands whose write may block. TLS cannot resume a write that was interrupted.
func (c *connection) roundTripInBackground(ctx context.Context, words []any) (any, func() error, error) {
	var reply any
	ended := make(chan error, 1)
	go func() {
		var err error
		reply, err = c.roundTrip(words)
		ended <- err
	}()
	select {
	case err := <-ended:
		return reply, nil, err
	case <-ctx.Done():
		return nil, func() error { return <-ended }, nil
	}
}

// skipReply reads the reply for which go-redis has got the placeholder.
func (c *connection) skipReply() error {
	if !c.isOpen() {
		return nil
	}
	reader := bufio.NewReader(c.socket)
	for values := 1; values > 0; values-- {
		line, err := reader.ReadString('\n')
		if err != nil {
			return err
		}
		switch length, _ := strconv.Atoi(strings.TrimSpace(line[1:])); {
		case line[0] == '*' && length > 0:
			values += length
		case line[0] == '$' && length >= 0:
			if _, err := reader.Discard(length + len("\r\n")); err != nil {
				return err
			}
		}
	}
	return nil
}

// abort closes the connection instead of letting an interrupted command finish.
func (c *connection) abort() {
	// A node that sees a reset soon after a delivery takes those jobs back, although they are running.
	if c.followsFetch {
		c.socket.closeWithoutReset()
	}
	c.close()
}

// readUntil reads until ctx ends, and then returns the placeholder. If the reply has begun, it fails instead, and
// go-redis closes the socket. The command has had its effect by then.
func (s *socket) readUntil(ctx context.Context, buffer []byte) (int, error) {
	stop := context.AfterFunc(ctx, func() {
		s.tcp.SetReadDeadline(time.Now())
		s.woken <- struct{}{}
	})
	count, err := s.read(buffer)
	if stop() {
		return count, err
	}
	<-s.woken
	s.tcp.SetReadDeadline(s.deadline)
	s.isInterrupted = isSilence(err)
	if s.isInterrupted && s.received.Load() == 0 {
		return copy(buffer, placeholderReply), nil
	}
	return count, err
}
