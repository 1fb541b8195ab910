// A worker on go-redis or redigo, with a heartbeat for jobs of any length. Replace perform with your own code.
// The package in clients/go adds typed tasks, concurrency and time limits.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os/signal"
	"runtime/debug"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// perform runs one job. It must be safe to repeat. An error retries it.
func perform(id string, body []byte) error {
	var mail struct {
		To      string
		Seconds float64
	}
	if err := json.Unmarshal(body, &mail); err != nil {
		return err
	}
	fmt.Println("sending", id, "to", mail.To)
	time.Sleep(time.Duration(mail.Seconds * float64(time.Second)))
	if strings.HasSuffix(mail.To, "@down.example") {
		return errors.New("the mail server is down")
	}
	return nil
}

// run calls perform in a goroutine, and renews the job's lease until it returns. A panic fails only the job.
func run(disque connection, id string, body []byte, token int64, lease int) error {
	done := make(chan error, 1)
	go func() {
		err := errors.New("perform has called runtime.Goexit")
		defer func() {
			if cause := recover(); cause != nil {
				err = fmt.Errorf("panic: %v\n%s", cause, debug.Stack())
			}
			done <- err
		}()
		err = perform(id, body)
	}()
	for {
		select {
		case err := <-done:
			return err
		case <-time.After(time.Duration(lease) * time.Second / 3):
			if _, err := disque.call("WORKING", id, "FOR", lease, "TOKEN", token); err != nil {
				log.Printf("cannot renew %s: %v", id, err)
			}
		}
	}
}

// declare states the options of the queue's jobs. Repeating that tells the server that this version still runs.
func declare(disque connection) {
	if _, err := disque.call("DECLARE", "emails", "MAXDELIVERIES", 20); err != nil {
		log.Printf("cannot declare: %v", err)
	}
}

func main() {
	lease, err := strconv.Atoi(setting("DISQUE_LEASE", "60"))
	if err != nil || lease < 1 {
		log.Fatal("DISQUE_LEASE must be a positive number of seconds")
	}
	var stop context.CancelFunc
	running, stop = signal.NotifyContext(running, syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	disque := newConnection()
	var declaredAt time.Time
	for running.Err() == nil {
		if time.Since(declaredAt) >= 5*time.Second {
			declare(disque)
			declaredAt = time.Now()
			continue
		}
		reply, err := disque.call("GETJOB", "TIMEOUT", 1000, "LEASE", lease, "WITHTOKEN", "FROM", "emails")
		if err != nil && !errors.Is(err, errUnavailable) {
			log.Fatal(err)
		}
		jobs, _ := reply.([]any)
		for _, job := range jobs {
			fields := job.([]any)
			id, body, token := fields[1].(string), fields[2].(string), fields[4].(int64)
			// Our packages write the first two bodies, which perform would misread.
			if strings.HasPrefix(body, `{"$after":`) {
				_, err = disque.call("NACK", id, "TOKEN", token, "DEAD", "REASON", "only a package can run this body")
			} else if body == `{"$barrier":true}` {
				_, err = disque.call("ACKJOB", id, "TOKEN", token)
			} else if failure := run(disque, id, []byte(body), token, lease); failure != nil {
				_, err = disque.call("NACK", id, "TOKEN", token, "REASON", failure.Error())
			} else {
				// A success counts even if the lease has ended meanwhile.
				_, err = disque.call("ACKJOB", id, "TOKEN", token)
			}
			if err != nil {
				log.Printf("cannot report %s: %v", id, err)
			}
		}
	}
}
