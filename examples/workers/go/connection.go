// Sends commands through redigo, which has no Sentinel mode, so this tries the nodes in turn.
// README.md describes the settings.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"
)

var (
	// No node has confirmed the command, which may or may not have run.
	errUnavailable = errors.New("no node is available")
	// Another node may accept the command after these errors.
	temporary = regexp.MustCompile(`^(LEAVING|LOADING|IDONTKNOW|NOREPL|MISCONF|IOERR|STALE .*did not answer|ERR max number|ERR unknown command .SENTINEL)`)
)

// A connection serves one goroutine at a time. Its zero value is ready to use.
type connection struct {
	failures int
	redis    redis.Conn
}

// call sends a command that is safe to repeat, and repeats it through an outage of up to 30 seconds.
func (c *connection) call(command string, args ...any) (reply any, err error) {
	for start := time.Now(); time.Since(start) < 30*time.Second; time.Sleep(200 * time.Millisecond) {
		if c.redis == nil {
			c.redis, err = c.dial()
		}
		if err == nil {
			reply, err = c.redis.Do(command, args...)
		}
		var refusal redis.Error
		if err == nil || errors.As(err, &refusal) && !temporary.MatchString(refusal.Error()) {
			return reply, err
		}
		log.Printf("reconnecting: %v", err)
		if c.redis != nil {
			c.redis.Close()
			c.redis = nil
		}
		c.failures++
	}
	return nil, fmt.Errorf("%w: %v", errUnavailable, err)
}

func (c *connection) dial() (redis.Conn, error) {
	nodes := strings.Split(setting("DISQUE_NODES", "127.0.0.1:7711"), ",")
	authority, roots := os.Getenv("DISQUE_CA"), x509.NewCertPool()
	if authority != "" {
		pem, err := os.ReadFile(authority)
		if err != nil {
			return nil, err
		}
		roots.AppendCertsFromPEM(pem)
	}
	return redis.Dial("tcp", nodes[c.failures%len(nodes)],
		redis.DialConnectTimeout(time.Second), redis.DialReadTimeout(4*time.Second), redis.DialWriteTimeout(4*time.Second),
		redis.DialUsername(os.Getenv("DISQUE_USER")), redis.DialPassword(os.Getenv("DISQUE_PASSWORD")),
		redis.DialUseTLS(authority != ""), redis.DialTLSConfig(&tls.Config{RootCAs: roots}))
}

func setting(name, fallback string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return fallback
}
