package disque

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

func addressOf(nodes ...*server) string {
	var addresses []string
	for _, node := range nodes {
		addresses = append(addresses, node.address)
	}
	return strings.Join(addresses, ",")
}

func TestAnOpenCallGetsItsReplyWhenTheMasterReturns(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3, "", nil)
	master, others := splitMaster(nodes)
	master.process.Process.Signal(syscall.SIGTERM)
	master.process.Wait()
	eventually(t, "the others agree on a new master", func() bool {
		named := func(node *server) string { return fieldsOf(node.ask("SENTINEL", "MASTER", "disque")).text("port") }
		return named(others[0]) == named(others[1]) && !strings.HasSuffix(master.address, named(others[0]))
	})
	substitute, _ := splitMaster(others)
	s := stageAt(t, substitute, addressOf(nodes...))
	replied := make(chan error, 1)
	go func() {
		_, err := s.client.Do(s.ctx, "GETJOB", "FROM", "open")
		replied <- err
	}()
	substitute.awaitBlockedWorker("open")
	master.start()
	eventually(t, "the client follows the master", func() bool {
		id, _ := s.client.Do(s.ctx, "CLUSTER", "MYID")
		return id == master.ask("CLUSTER", "MYID")
	})
	substitute.ask("ADDJOB", "open", "body", 0, "REPLICATE", 1)
	check(t, "the open call", receive(t, replied), nil)
}

func TestAShortTimeoutBesideAFrozenMasterFailsNoOtherCall(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3, "", nil)
	master, _ := splitMaster(nodes)
	s := stageAt(t, master, addressOf(nodes...))
	enqueue(s, echo, "a")
	master.freeze()
	_, err := echo.Enqueue(s.ctx, s.client, "b", EnqueueTimeout(50*time.Millisecond))
	check(t, fmt.Sprint(err), errors.Is(err, context.DeadlineExceeded), true)
	enqueue(s, echo, "c", EnqueueTimeout(patience), Replicate(1))
}

func TestCallsWithShortDeadlinesLeaveAFrozenMaster(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3, "", nil)
	master, _ := splitMaster(nodes)
	s := stageAt(t, master, addressOf(nodes...))
	enqueue(s, echo, "a")
	master.freeze()
	eventually(t, "an enqueue succeeds", func() bool {
		ctx, cancel := context.WithTimeout(s.ctx, silenceLimit/3)
		defer cancel()
		_, err := echo.Enqueue(ctx, s.client, "b", Replicate(1))
		return err == nil
	})
}

func TestANodeThatRefusesTheLoginIsLeftOut(t *testing.T) {
	t.Parallel()
	master, others := splitMaster(startCluster(t, 3, "right", nil))
	all, down := addressOf(master, others[0], others[1]), "127.0.0.1:"+freePort()
	master.ask("CONFIG", "SET", "requirepass", "other")
	master.password = "other"
	s := stageAt(t, master, "right@"+all)
	serve(s, echo, repeat)
	check(t, "result", must(enqueue(s, echo, "a").Result(s.ctx)), "a")

	refused := stageAt(t, master, "wrong@"+down+","+all)
	_, ended := serve(refused, echo, repeat)
	err := receive(t, ended)
	check(t, fmt.Sprint("Run: ", err), hasCode(err, "ERR", "WRONGPASS") && !errors.Is(err, ErrUnreachable), true)
}

func TestAClientWithoutTLSGetsAHint(t *testing.T) {
	t.Parallel()
	certificate, port := must(filepath.Abs("../../tests/tls/server")), freePort()
	node := startCluster(t, 1, "", func() []string {
		return []string{"--tls-cert-file", certificate + ".crt", "--tls-key-file", certificate + ".key",
			"--tls-auth-clients", "no", "--tls-port", port}
	})[0]
	s := stageAt(t, node, "127.0.0.1:"+port)
	serve(s, echo, repeat)
	s.awaitLog("cannot fetch jobs")
	checkContains(t, s.log.String(), "TLS")
	_, err := echo.Enqueue(s.ctx, s.client, "a")
	checkContains(t, err, "TLS")

	closed := stageAt(t, node, "127.0.0.1:"+freePort())
	_, err = echo.Enqueue(s.ctx, closed.client, "a", EnqueueTimeout(100*time.Millisecond))
	check(t, fmt.Sprint(err), strings.Contains(fmt.Sprint(err), "TLS"), false)
}

func TestACancelledCallSaysSo(t *testing.T) {
	s := newStage(t)
	job := enqueue(s, echo, "a")
	ctx, cancel := context.WithCancel(s.ctx)
	cancel()
	// A cancelled call may or may not get a connection first.
	for range 20 {
		_, enqueueErr := echo.Enqueue(ctx, s.client, "b")
		_, firstErr := NewTask[int, int]("first").Enqueue(ctx, s.client, 1)
		_, manyErr := echo.EnqueueMany(ctx, s.client, []string{"b"})
		_, statusErr := job.Status(ctx)
		_, cancelErr := job.Cancel(ctx)
		_, doErr := s.client.Do(ctx, "PING")
		for _, err := range []error{enqueueErr, firstErr, manyErr, statusErr, cancelErr, doErr} {
			check(t, "text", fmt.Sprint(err), "disque: the call was cancelled before it had any effect: context canceled")
			check(t, "matches", errors.Is(err, ErrUnreachable) && errors.Is(err, context.Canceled), true)
		}
	}
	check(t, "jobs", s.server.ask("QLEN", "echo"), any(int64(1)))
}

func TestACancellationEndsTheWaitForAReply(t *testing.T) {
	s := newStage(t)
	ctx, cancel := context.WithCancel(s.ctx)
	replied := make(chan error, 1)
	go func() {
		_, err := s.client.Do(ctx, "GETJOB", "FROM", "empty")
		replied <- err
	}()
	s.server.awaitBlockedWorker("empty")
	cancel()
	err := receive(t, replied)
	check(t, "matches", errors.Is(err, ErrReplyLost) && errors.Is(err, context.Canceled) && !errors.Is(err, ErrUnreachable), true)
	checkContains(t, err, "the call was cancelled")
	eventually(t, "the command has ended", func() bool { return fieldsOf(s.server.ask("QSTAT", "empty")).number("blocked") == 0 })
	check(t, "the next call", must(s.client.Do(s.ctx, "PING")), any("PONG"))
}

type lossyConn struct{ net.Conn }

func (lossyConn) Write(data []byte) (int, error) { return len(data), nil }

func TestACancellationReturnsNoJobThatItsConnectionHasDelivered(t *testing.T) {
	s := newStage(t)
	s.server.ask("ADDJOB", "running", "body", 0)
	must(s.client.Do(s.ctx, "GETJOB", "FROM", "running"))
	fetcher, _, _ := s.client.master.get(s.ctx)
	check(t, "the connection", fetcher.hasFetched, true)
	// The node takes a further command as a sign that the job has arrived, so this one is lost on its way.
	fetcher.socket.Conn = lossyConn{fetcher.socket.Conn}
	ctx, cancel := context.WithTimeout(s.ctx, 10*time.Millisecond)
	defer cancel()
	fetcher.exchangeUntil(ctx, patience, "PING")
	fetcher.abort()
	eventually(t, "the node has closed the connection", func() bool { return s.connections() == 0 })
	check(t, "waiting jobs", s.server.ask("QLEN", "running"), any(int64(0)))
}

func TestTheTimeoutEndsACallThatNothingCanCancel(t *testing.T) {
	s := newStage(t)
	enqueue(s, echo, "a")
	s.server.freeze()
	_, err := echo.Enqueue(context.WithoutCancel(s.ctx), s.client, "b", EnqueueTimeout(silenceLimit/2))
	check(t, "text", fmt.Sprint(err), "disque: the call has timed out, and may have taken effect: context deadline exceeded")
}

func TestCallsThatAwaitTheirTurnFailWithTheFirstTimeoutInASilentCluster(t *testing.T) {
	// The shorter timeout passes before the client knows that all nodes are silent.
	for _, timeout := range []time.Duration{defaultEnqueueTimeout, silenceLimit} {
		t.Run(timeout.String(), func(t *testing.T) {
			t.Parallel()
			nodes := startCluster(t, 3, "", nil)
			s := stageAt(t, nodes[0], addressOf(nodes...))
			enqueue(s, echo, "a", EnqueueTimeout(patience))
			// Each call begins on an open connection, as in a client that is in use.
			for range cap(s.client.producers) {
				s.client.master.put(must(s.client.master.dial()))
			}
			for _, node := range nodes {
				node.freeze()
			}
			var calls sync.WaitGroup
			var timeouts atomic.Int32
			for range 4 * cap(s.client.producers) {
				calls.Go(func() {
					_, err := echo.Enqueue(s.ctx, s.client, "b", EnqueueTimeout(timeout))
					check(t, fmt.Sprint(err), errors.Is(err, ErrUnreachable) || errors.Is(err, ErrReplyLost), true)
					if !strings.Contains(fmt.Sprint(err), "an earlier call has timed out") {
						timeouts.Add(1)
					}
				})
			}
			calls.Wait()
			check(t, "calls that have timed out", int(timeouts.Load()), cap(s.client.producers))
		})
	}
}
