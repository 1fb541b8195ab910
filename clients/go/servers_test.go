package disque

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// patience is how long a test waits for something that must happen.
const patience = time.Minute

var serverProgram = cmp.Or(os.Getenv("DISQUE_SERVER"), must(filepath.Abs("../../target/debug/disque-server")))

// TestMain starts the server of the examples, and checks that no goroutine has outlived Run and Close.
func TestMain(m *testing.M) {
	port, folder := freePort(), must(os.MkdirTemp("", "disque"))
	examples := &server{process: exec.Command(serverProgram, "--port", port, "--bind", "127.0.0.1", "--dir", folder)}
	if err := examples.process.Start(); err != nil {
		log.Fatalf("%v; run cargo build, or set DISQUE_SERVER", err)
	}
	os.Setenv("DISQUE_URL", "127.0.0.1:"+port)
	goleak.VerifyTestMain(m, goleak.Cleanup(func(status int) {
		examples.kill()
		os.RemoveAll(folder)
		os.Exit(status)
	}))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func check[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %#v, want %#v", what, got, want)
	}
}

func checkContains(t *testing.T, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("%q lacks %q", fmt.Sprint(got), want)
	}
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func receive[T any](t *testing.T, channel <-chan T) T {
	t.Helper()
	select {
	case value := <-channel:
		return value
	case <-time.After(patience):
		t.Fatal("timed out waiting for a channel")
		panic("not reached")
	}
}

// A server is a process of the program that DISQUE_SERVER names.
type server struct {
	t         *testing.T
	address   string
	arguments []string
	process   *exec.Cmd
	// password is that of the user default.
	password string
}

var usedPorts sync.Map

// freePort returns a port below the ephemeral ones, whose port for the cluster bus is free too.
func freePort() string {
	isFree := func(port int) bool {
		listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
		return err == nil && listener.Close() == nil
	}
	for {
		port := 10_000 + rand.IntN(10_000)
		if _, isUsed := usedPorts.LoadOrStore(port, true); !isUsed && isFree(port) && isFree(port+10_000) {
			return strconv.Itoa(port)
		}
	}
}

// startCluster gives each node the arguments that `more` returns.
func startCluster(t *testing.T, count int, password string, more func() []string) (nodes []*server) {
	var seeds []string
	for range count {
		seeds = append(seeds, "127.0.0.1:"+freePort())
	}
	for _, address := range seeds {
		_, port, _ := net.SplitHostPort(address)
		arguments := []string{"--port", port, "--bind", "127.0.0.1", "--dir", t.TempDir(), "--appendonly", "yes"}
		if count > 1 {
			arguments = slices.Concat(arguments, []string{"--cluster-secret", "0123456789abcdef", "--cluster-seeds"}, seeds)
		}
		if password != "" {
			arguments = append(arguments, "--requirepass", password)
		}
		if more != nil {
			arguments = append(arguments, more()...)
		}
		node := &server{t: t, address: address, arguments: arguments, password: password}
		node.start()
		t.Cleanup(node.kill)
		nodes = append(nodes, node)
	}
	for _, node := range nodes {
		eventually(t, "the nodes reach each other", func() bool {
			return len(list(node.ask("SENTINEL", "SENTINELS", "disque"))) == count-1
		})
	}
	return nodes
}

func (s *server) start() {
	s.process = exec.Command(serverProgram, s.arguments...)
	if err := s.process.Start(); err != nil {
		s.t.Fatal(err)
	}
	eventually(s.t, "the server is up", func() bool { _, err := s.try("QLEN", "any"); return err == nil })
}

func (s *server) kill() {
	s.process.Process.Kill()
	s.process.Wait()
}

// freeze returns once the process has stopped, which a signal alone does not ensure.
func (s *server) freeze() {
	s.process.Process.Signal(syscall.SIGSTOP)
	syscall.Wait4(s.process.Process.Pid, nil, syscall.WUNTRACED, nil)
}

func (s *server) try(command string, arguments ...any) (any, error) {
	client := must(Open(":" + s.password + "@" + s.address))
	defer client.Close()
	opened, err := client.dialer.dialNode(context.Background(), s.address)
	if err != nil {
		return nil, err
	}
	defer opened.close()
	return opened.exchange(patience, command, arguments...)
}

// ask sends a command to this node.
func (s *server) ask(command string, arguments ...any) any {
	return must(s.try(command, arguments...))
}

func (s *server) show(id string) fields { return fieldsOf(s.ask("SHOW", id, "WORKER", "HISTORY")) }

func (s *server) calls(command string) (count int) {
	_, rest, _ := strings.Cut(text(s.ask("INFO", "commandstats")), "cmdstat_"+command+":calls=")
	fmt.Sscan(strings.ReplaceAll(rest, ",", " "), &count)
	return count
}

// connections counts those of the stage's client.
func (s *stage) connections() int {
	return strings.Count(text(s.server.ask("CLIENT", "LIST")), "name="+s.client.dialer.login.name)
}

func (s *server) awaitBlockedWorker(queue string) {
	eventually(s.t, "a worker waits", func() bool { return fieldsOf(s.ask("QSTAT", queue)).number("blocked") > 0 })
}

// A stage is a client of a new server, with its log.
type stage struct {
	*testing.T
	ctx    context.Context
	server *server
	client *Client
	log    lockedBuffer
}

func newStage(t *testing.T) *stage {
	t.Parallel()
	node := startCluster(t, 1, "", nil)[0]
	return stageAt(t, node, node.address)
}

func stageAt(t *testing.T, node *server, address string, options ...Option) *stage {
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	s := &stage{T: t, ctx: ctx, server: node}
	s.client = must(Open(address, append(options, Logger(slog.New(slog.NewTextHandler(&s.log, nil))))...))
	t.Cleanup(func() {
		cancel()
		s.client.Close()
		if t.Failed() {
			t.Log(s.log.String())
		}
	})
	return s
}

// run starts the worker. The channel gets the error of Run.
func (s *stage) run(worker *Worker) (stop context.CancelFunc, ended <-chan error) {
	ctx, stop := context.WithCancel(s.ctx)
	outcome, done := make(chan error, 1), make(chan struct{})
	go func() {
		defer close(done)
		outcome <- worker.Run(ctx)
	}()
	s.Cleanup(func() {
		stop()
		receive(s.T, done)
	})
	return stop, outcome
}

// serve runs a worker with one function for the task.
func serve[D, R any](s *stage, task *Task[D, R], function func(context.Context, D) (R, error), options ...Option) (context.CancelFunc, <-chan error) {
	worker := NewWorker(s.client, options...)
	task.Handle(worker, function)
	return s.run(worker)
}

func enqueue[D, R any](s *stage, task *Task[D, R], data D, options ...Option) *Handle[R] {
	s.Helper()
	handle, err := task.Enqueue(s.ctx, s.client, data, options...)
	if err != nil {
		s.Fatal(err)
	}
	return handle
}

// addPlain adds a job as a producer without a package does.
func addPlain[D, R any](s *stage, task *Task[D, R], body string, options ...any) *Handle[R] {
	return task.Find(s.client, text(s.server.ask("ADDJOB", append([]any{task.name, body, 0, "KEEP", 600}, options...)...)))
}

func awaitState[R any](s *stage, handle *Handle[R], state State) (status Status) {
	s.Helper()
	eventually(s.T, "the job is "+string(state), func() bool {
		status, _ = handle.Status(s.ctx)
		return status.State == state
	})
	return status
}

func (s *stage) awaitLog(text string) {
	s.Helper()
	eventually(s.T, "the log has "+text, func() bool { return strings.Contains(s.log.String(), text) })
}

type lockedBuffer struct {
	mutex  sync.Mutex
	buffer bytes.Buffer
}

func (b *lockedBuffer) Write(data []byte) (int, error) {
	b.mutex.Lock()
	defer b.mutex.Unlock()
	return b.buffer.Write(data)
}

func (b *lockedBuffer) String() string {
	b.mutex.Lock()
	defer b.mutex.Unlock()
	return b.buffer.String()
}

// newProxiedStage puts a proxy before a server that announces an unreachable address. The proxy records the commands,
// and closes a connection instead of passing on a reply for which `passes` returns false.
func newProxiedStage(t *testing.T, passes func(reply string) bool) (s *stage, commands *lockedBuffer) {
	t.Parallel()
	node := startCluster(t, 1, "", func() []string {
		return []string{"--cluster-announce-ip", "127.0.0.1", "--cluster-announce-port", freePort()}
	})[0]
	listener, commands := must(net.Listen("tcp", "127.0.0.1:0")), &lockedBuffer{}
	t.Cleanup(func() { listener.Close() })
	relay := func(client, server net.Conn) {
		defer client.Close()
		go func() {
			defer server.Close()
			io.Copy(io.MultiWriter(commands, server), client)
		}()
		for reply := make([]byte, 1<<16); ; {
			count, err := server.Read(reply)
			if err != nil || !passes(string(reply[:count])) {
				return
			}
			client.Write(reply[:count])
		}
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go relay(client, must(net.Dial("tcp", node.address)))
		}
	}()
	return stageAt(t, node, listener.Addr().String()), commands
}
