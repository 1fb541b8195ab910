package disque

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

func (p *pool) idleConnections() []*connection {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	return slices.Clone(p.idle)
}

// cancelDuring cancels a call once `await` has returned, and checks that the call ends with a lost reply.
func (s *stage) cancelDuring(call func(context.Context) error, await func()) {
	s.Helper()
	ctx, cancel := context.WithCancel(s.ctx)
	failures := make(chan error, 1)
	go func() { failures <- call(ctx) }()
	await()
	cancel()
	err := receive(s.T, failures)
	check(s.T, fmt.Sprint(err), errors.Is(err, ErrReplyLost) && errors.Is(err, context.Canceled), true)
}

func TestACancelledCallAddsTheJobsThatItHasSent(t *testing.T) {
	t.Parallel()
	master, others := splitMaster(startCluster(t, 3, "", nil))
	s := stageAt(t, master, master.address)
	task := NewTask[int, int]("q", Replicate(3), EnqueueTimeout(patience))
	others[0].freeze()
	for index, call := range []func(context.Context) error{
		func(ctx context.Context) error { _, err := task.EnqueueMany(ctx, s.client, []int{1, 2}); return err },
		func(ctx context.Context) error {
			_, err := task.Enqueue(ctx, s.client, 3, Keep(time.Second))
			return err
		},
		func(ctx context.Context) error {
			_, err := s.client.Do(ctx, "ADDJOB", "q", []byte("4"), 0, "REPLICATE", 3)
			return err
		},
	} {
		replicating := func() int {
			return len(list(item(master.ask("JSCAN", "BUSYLOOP", "QUEUE", "q", "STATE", "wait-repl"), 1)))
		}
		s.cancelDuring(call, func() {
			eventually(t, "the jobs replicate", func() bool { return replicating() == index+2 })
		})
	}
	others[0].process.Process.Signal(syscall.SIGCONT)
	eventually(t, "the jobs are queued", func() bool { return master.ask("QLEN", "q") == int64(4) })
}

// cancelDuringReply cancels a command whose reply a proxy holds back, and returns the connection of that call.
func cancelDuringReply(t *testing.T, prepare func(*Client), command string, arguments ...any) (*stage, *connection) {
	var isHolding atomic.Bool
	held, release := make(chan struct{}), make(chan struct{})
	defer close(release)
	s, _ := newProxiedStage(t, func(reply string) bool {
		if reply != "+PONG\r\n" && isHolding.Swap(false) {
			close(held)
			<-release
		}
		return true
	})
	must(s.client.Do(s.ctx, "ADDJOB", "q", "two\r\n*9\r\nlines", 0))
	used := s.client.master.idleConnections()[0]
	prepare(s.client)
	isHolding.Store(true)
	s.cancelDuring(func(ctx context.Context) error {
		_, err := s.client.Do(ctx, command, arguments...)
		return err
	}, func() { receive(t, held) })
	return s, used
}

func TestACancelledCallKeepsItsConnection(t *testing.T) {
	for name, words := range map[string][]any{
		"a number":        {"QLEN", "q"},
		"an error":        {"QLEN"},
		"nil":             {"SHOW", "D-00000000-000000000000000000000000-0001"},
		"an empty string": {"ECHO", ""},
		"an empty array":  {"QPEEK", "empty", 1},
		"nested arrays":   {"JSCAN", "BUSYLOOP", "REPLY", "all"},
		"a large command": {"ECHO", strings.Repeat("x", 100*largeCommand)},
	} {
		t.Run(name, func(t *testing.T) {
			s, used := cancelDuringReply(t, func(*Client) {}, words[0].(string), words[1:]...)
			eventually(t, "the command has ended", func() bool { return len(s.client.abandoned) == 0 })
			check(t, "the next reply", must(s.client.Do(s.ctx, "ECHO", "own")), any("own"))
			check(t, "open", used.isOpen(), true)
		})
	}
}

func TestACommandWhoseWriteBlocksOutlastsItsCaller(t *testing.T) {
	s := newStage(t)
	used := must(s.client.master.dial())
	defer used.close()
	s.server.freeze()
	ctx, cancel := context.WithTimeout(s.ctx, 10*time.Millisecond)
	defer cancel()
	_, finish, err := used.exchangeUntil(ctx, patience, "ADDJOB", "q", strings.Repeat("x", 16<<20), 0)
	if finish == nil {
		t.Fatal("the call was not interrupted: ", err)
	}
	s.server.process.Process.Signal(syscall.SIGCONT)
	check(t, "the command", finish(), nil)
	check(t, "jobs", s.server.ask("QLEN", "q"), any(int64(1)))
}

func TestACancellationEndsAReplyThatHasBegun(t *testing.T) {
	var parts atomic.Int32
	held, release := make(chan struct{}), make(chan struct{})
	defer close(release)
	s, _ := newProxiedStage(t, func(reply string) bool {
		if strings.Contains(reply, "xxxx") && parts.Add(1) == 3 {
			close(held)
			<-release
		}
		return true
	})
	s.server.ask("ADDJOB", "q", strings.Repeat("x", 1<<20), 0)
	s.cancelDuring(func(ctx context.Context) error {
		_, err := s.client.Do(ctx, "QPEEK", "q", 1)
		return err
	}, func() { receive(t, held) })
	check(t, "the next reply", must(s.client.Do(s.ctx, "ECHO", "own")), any("own"))
}

func TestOnlySoManyCommandsOutlastTheirCallers(t *testing.T) {
	_, used := cancelDuringReply(t, func(client *Client) {
		for client.abandoned.tryEnter() {
		}
	}, "QLEN", "q")
	check(t, "open", used.isOpen(), false)
}

func TestAnAbandonedCommandEndsWithItsTimeout(t *testing.T) {
	s := newStage(t)
	enqueue(s, echo, "a")
	used := s.client.master.idleConnections()[0]
	s.server.freeze()
	echo.Enqueue(s.ctx, s.client, "b", EnqueueTimeout(silenceLimit/2))
	eventually(t, "the command has ended", func() bool { return !used.isOpen() && len(s.client.abandoned) == 0 })
}
