// redigo has no Sentinel mode, so this asks the nodes for the master whenever it has no connection.
package main

import (
	"crypto/tls"
	"errors"
	"net"
	"time"

	"github.com/gomodule/redigo/redis"
)

func isRefusal(err error) bool {
	var refusal redis.Error
	return errors.As(err, &refusal)
}

func connect(nodes []string, user, password string, encryption *tls.Config) connection {
	dial := func(address string, timeout time.Duration) (redis.Conn, error) {
		return redis.Dial("tcp", address, redis.DialUsername(user), redis.DialPassword(password),
			redis.DialUseTLS(encryption != nil), redis.DialTLSConfig(encryption), redis.DialTLSHandshakeTimeout(timeout),
			redis.DialConnectTimeout(time.Second), redis.DialReadTimeout(timeout), redis.DialWriteTimeout(timeout))
	}
	dialMaster := func(node string) (redis.Conn, error) {
		sentinel, err := dial(node, time.Second)
		if err != nil {
			return nil, err
		}
		defer sentinel.Close()
		address, err := redis.Strings(sentinel.Do("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "disque"))
		if err != nil {
			return nil, err
		}
		return dial(net.JoinHostPort(address[0], address[1]), 4*time.Second)
	}
	var master redis.Conn
	return func(command ...any) (reply any, err error) {
		// After an error other than a reply, redigo has closed the connection.
		if master == nil || master.Err() != nil {
			for _, node := range nodes {
				if master, err = dialMaster(node); err == nil {
					break
				}
			}
			if err != nil {
				return nil, err
			}
		}
		reply, err = master.Do(command[0].(string), command[1:]...)
		return withStrings(reply), err
	}
}

// withStrings converts the byte slices in a reply.
func withStrings(reply any) any {
	switch value := reply.(type) {
	case []byte:
		return string(value)
	case []any:
		for index := range value {
			value[index] = withStrings(value[index])
		}
	}
	return reply
}
