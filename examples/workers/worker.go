// A complete disque worker on redigo. Replace perform with your own code. README.md describes the settings.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"regexp"
	"runtime/debug"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/gomodule/redigo/redis"
)

const reconnectDelay = 200 * time.Millisecond

var (
	// Wrap errGiveUp when no retry can help. The job is dead-lettered.
	errGiveUp = errors.New("giving up")
	// The command may or may not have run, and another node may accept it.
	errUnavailable = errors.New("node unavailable")
	temporary      = regexp.MustCompile(`^(LEAVING|LOADING|STALE .*did not answer)`)
)

// perform runs one job. Any error but errGiveUp retries it. It must be safe to repeat.
func perform(body []byte) error {
	var mail struct {
		To      string
		Seconds int
	}
	if err := json.Unmarshal(body, &mail); err != nil {
		return err
	}
	if mail.To == "" {
		return fmt.Errorf("%w: no recipient", errGiveUp)
	}
	fmt.Println("sending to", mail.To)
	time.Sleep(time.Duration(mail.Seconds) * time.Second)
	if strings.HasSuffix(mail.To, "@down.example") {
		return errors.New("the mail server is down")
	}
	fmt.Println("sent to", mail.To)
	return nil
}

// A worker has one connection, which moves to the next node when its node fails.
type worker struct {
	nodes        []string
	leaseSeconds int
	connection   redis.Conn
}

func dial(address string) (redis.Conn, error) {
	host, _ := os.Hostname()
	const timeout = 5 * time.Second // longer than that of GETJOB
	return redis.Dial("tcp", address,
		redis.DialConnectTimeout(timeout), redis.DialReadTimeout(timeout), redis.DialWriteTimeout(timeout),
		redis.DialUsername(os.Getenv("DISQUE_USER")), redis.DialPassword(os.Getenv("DISQUE_PASSWORD")),
		redis.DialClientName(fmt.Sprintf("%s:%d", host, os.Getpid())))
}

// call sends a command once.
func (w *worker) call(command string, args ...any) (reply any, err error) {
	if w.connection == nil {
		w.connection, err = dial(w.nodes[0])
	}
	if err == nil {
		reply, err = w.connection.Do(command, args...)
	}
	var refusal redis.Error
	if err == nil || errors.As(err, &refusal) && !temporary.MatchString(refusal.Error()) {
		return reply, err
	}
	log.Printf("leaving %s: %v", w.nodes[0], err)
	if w.connection != nil {
		w.connection.Close()
		w.connection = nil
	}
	w.nodes = append(w.nodes[1:], w.nodes[0])
	time.Sleep(reconnectDelay)
	return nil, fmt.Errorf("%w: %v", errUnavailable, err)
}

// report sends a command about a job, and repeats it through an outage for as long as a lease lasts.
// It returns false if the command was not accepted. The job has then ended, or will be delivered again.
func (w *worker) report(command string, args ...any) bool {
	deadline := time.Now().Add(time.Duration(w.leaseSeconds) * time.Second)
	for {
		_, err := w.call(command, args...)
		if err == nil {
			return true
		}
		if !errors.Is(err, errUnavailable) || time.Now().After(deadline) {
			log.Printf("%s %s failed: %v", command, args[0], err)
			return false
		}
	}
}

// run calls perform in a goroutine, and renews the job's lease until it returns. A panic fails only the job.
func (w *worker) run(id string, body []byte, token int64) error {
	done := make(chan error, 1)
	go func() {
		defer func() {
			if cause := recover(); cause != nil {
				done <- fmt.Errorf("panic: %v\n%s", cause, debug.Stack())
			}
		}()
		done <- perform(body)
	}()
	renewals := time.NewTicker(time.Duration(w.leaseSeconds) * time.Second / 3)
	defer renewals.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-renewals.C:
			if !w.report("WORKING", id, "FOR", w.leaseSeconds, "TOKEN", token) {
				return <-done
			}
		}
	}
}

// work runs a job and reports how it ended. The token keeps a late report from affecting a later delivery.
func (w *worker) work(id string, body []byte, token int64) {
	err := w.run(id, body, token)
	if err == nil {
		w.report("ACKJOB", id, "TOKEN", token)
		return
	}
	log.Printf("job %s failed: %v", id, err)
	args := []any{id, "TOKEN", token, "REASON", err.Error()}
	if errors.Is(err, errGiveUp) {
		args = append(args, "DEAD")
	}
	w.report("NACK", args...)
}

func setting(name, fallback string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return fallback
}

func main() {
	queue := "emails"
	if len(os.Args) > 1 {
		queue = os.Args[1]
	}
	lease, err := strconv.Atoi(setting("DISQUE_LEASE", "30"))
	if err != nil || lease < 1 {
		log.Fatal("DISQUE_LEASE must be a positive number of seconds")
	}
	w := worker{nodes: strings.Split(setting("DISQUE_NODES", "127.0.0.1:7711"), ","), leaseSeconds: lease}

	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	for running.Err() == nil {
		// The timeout lets an idle worker notice a signal.
		jobs, err := redis.Values(w.call("GETJOB", "TIMEOUT", 1000, "LEASE", lease, "WITHTOKEN", "FROM", queue))
		if errors.Is(err, redis.ErrNil) || errors.Is(err, errUnavailable) {
			continue
		} else if err != nil {
			log.Fatal(err)
		}
		var id string
		var body []byte
		var token int64
		// The fields are the queue, the ID, the body, the word "token" and the token.
		if _, err := redis.Scan(jobs[0].([]any), nil, &id, &body, nil, &token); err != nil {
			log.Fatal(err)
		}
		w.work(id, body, token)
	}
}
