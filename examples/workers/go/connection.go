// Sends commands through go-redis.go or redigo.go; build with one of them. README.md describes the settings.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"regexp"
	"strings"
	"time"
)

var (
	// End this when the program is asked to stop.
	running = context.Background()
	// No node has confirmed the command, which may or may not have run.
	errUnavailable = errors.New("no node is available")
	// Another node may accept the command after these errors.
	temporary = regexp.MustCompile(`^(LEAVING|LOADING|IDONTKNOW|NOREPL|MISCONF|IOERR|STALE .*did not answer|ERR max number|ERR unknown command .SENTINEL)`)
)

// A connection sends one command. Replies are strings, int64 values, slices or nil. It serves one goroutine at a time.
type connection func(command ...any) (any, error)

func newConnection() connection {
	var encryption *tls.Config
	if authority := os.Getenv("DISQUE_CA"); authority != "" {
		pem, err := os.ReadFile(authority)
		if err != nil {
			log.Fatal(err)
		}
		encryption = &tls.Config{RootCAs: x509.NewCertPool()}
		encryption.RootCAs.AppendCertsFromPEM(pem)
	}
	nodes := strings.Split(setting("DISQUE_NODES", "127.0.0.1:7711"), ",")
	return connect(nodes, os.Getenv("DISQUE_USER"), os.Getenv("DISQUE_PASSWORD"), encryption)
}

// call sends a command that is safe to repeat, and repeats it through an outage of up to 30 seconds.
func (send connection) call(command ...any) (reply any, err error) {
	for start := time.Now(); ; time.Sleep(200 * time.Millisecond) {
		reply, err = send(command...)
		if err == nil || isRefusal(err) && !temporary.MatchString(err.Error()) {
			return reply, err
		}
		log.Printf("repeating: %v", err)
		if time.Since(start) > patience(command[0]) {
			return nil, fmt.Errorf("%w: %v", errUnavailable, err)
		}
	}
}

// patience is how long a command is repeated. A stopping worker gives up a fetch soon, but waits for a failover to report its job.
func patience(name any) time.Duration {
	if running.Err() == nil {
		return 30 * time.Second
	} else if name == "GETJOB" || name == "DECLARE" {
		return 2 * time.Second
	}
	return 10 * time.Second
}

func setting(name, fallback string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return fallback
}
