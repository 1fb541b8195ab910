// The Sentinel options of go-redis 9.
package main

import (
	"context"
	"crypto/tls"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"
)

// isRefusal leaves out the wrapped errors of sentinels, which the library reports when it finds no master.
func isRefusal(err error) bool {
	_, isReply := err.(redis.Error)
	return isReply
}

func connect(nodes []string, user, password string, encryption *tls.Config) connection {
	client := redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName:       "disque",
		SentinelAddrs:    nodes,
		Username:         user,
		Password:         password,
		SentinelUsername: user,
		SentinelPassword: password,
		TLSConfig:        encryption,
		// DialTimeout includes the search for the master, which waits three times for a frozen sentinel.
		DialTimeout: 5 * time.Second,
		ReadTimeout: time.Second,
		// call repeats commands.
		MaxRetries:    -1,
		DialerRetries: 1,
	}).WithTimeout(4 * time.Second)
	return func(command ...any) (any, error) {
		reply, err := client.Do(context.Background(), command...).Result()
		if errors.Is(err, redis.Nil) {
			return nil, nil
		}
		return reply, err
	}
}
