package disque

// This file tells a node that still waits for replicas from one that is silent.

import (
	"context"
	"sync"
	"time"
)

// resentReplicas is the number of replicas with which a server confirms a job that is sent again.
const resentReplicas = 2

// waitWhileAlive extends the wait for the connection's reply whenever its node answers on another connection, until
// stop is called or ctx ends.
func (c *Client) waitWhileAlive(ctx context.Context, waiting *connection) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	// The lock keeps a late extension away from the connection's next command.
	var mutex sync.Mutex
	go func() {
		for sleep(ctx, silenceLimit/3) {
			probe, err := c.dialer.dialNode(ctx, waiting.address)
			if err == nil {
				probe.close()
			}
			mutex.Lock()
			if ctx.Err() == nil && (err == nil || isReply(err)) {
				waiting.socket.tcp.SetReadDeadline(time.Now().Add(silenceLimit))
			}
			mutex.Unlock()
		}
	}()
	return func() {
		mutex.Lock()
		defer mutex.Unlock()
		cancel()
	}
}
