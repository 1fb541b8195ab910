package disque

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

const (
	// maxIdle exceeds the lanes of producers, renewals and reports together.
	maxIdle = 100
	// reviewInterval is how often a pool that is in use checks that its connections go to the right node.
	reviewInterval = 5 * time.Second
)

// A pool keeps the idle connections to the Sentinel master.
//
// go-redis has a Sentinel mode, but that closes busy connections when the master changes, and gives up if the master
// refuses the login. A pool only ever closes connections that are idle.
type pool struct {
	dialer *dialer
	// dials limits the attempts to connect, which may outlast their callers.
	dials lane

	mutex   sync.Mutex
	address string
	idle    []*connection
	// generation counts the calls of retire.
	generation  int
	reviewedAt  time.Time
	isReviewing bool
}

func newPool(dialer *dialer, address string) *pool {
	return &pool{dialer: dialer, address: address, dials: make(lane, maxIdle), reviewedAt: time.Now()}
}

// get returns a connection for one command. The caller passes it to put afterwards.
func (p *pool) get(ctx context.Context) (taken *connection, isNew bool, err error) {
	if taken = p.takeIdle(); taken != nil {
		return taken, false, nil
	}
	if err := p.dials.enter(ctx); err != nil {
		return nil, true, err
	}
	type outcome struct {
		opened *connection
		err    error
	}
	// The attempt goes on after ctx has ended, or calls with short deadlines would never get past a silent node.
	outcomes := make(chan outcome)
	go func() {
		defer p.dials.leave()
		opened, err := p.dial()
		select {
		case outcomes <- outcome{opened, err}:
		case <-ctx.Done():
			if err == nil {
				p.put(opened)
			}
		}
	}()
	select {
	case outcome := <-outcomes:
		return outcome.opened, true, outcome.err
	case <-ctx.Done():
		if ctx.Err() == context.Canceled {
			return nil, true, endedUnsent(ctx)
		}
		return nil, true, fmt.Errorf("%w: %w", ErrUnreachable, ctx.Err())
	}
}

func (p *pool) takeIdle() *connection {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if time.Since(p.reviewedAt) > reviewInterval {
		p.startReview()
	}
	for len(p.idle) > 0 {
		last := p.idle[len(p.idle)-1]
		p.idle = p.idle[:len(p.idle)-1]
		// While the pool's own node was down, the dialer may have taken another.
		if last.address == p.address || time.Since(last.openedAt) < reviewInterval {
			return last
		}
		last.close()
	}
	return nil
}

func (p *pool) dial() (opened *connection, err error) {
	p.mutex.Lock()
	preferred := p.address
	p.mutex.Unlock()
	opened, err = p.dialer.dialMaster(preferred)
	p.dialer.foundNoNode.Store(errors.Is(err, ErrUnreachable))
	if err == nil {
		p.adopt(opened)
	}
	return opened, err
}

// adopt makes a new connection the pool's own. If it goes to another master, the pool moves there.
func (p *pool) adopt(opened *connection) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if opened.address != p.address {
		p.address = opened.address
		p.retireLocked()
	}
	opened.generation = p.generation
	p.reviewedAt = time.Now()
}

// put keeps a connection for the next command, or closes it.
func (p *pool) put(used *connection) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if used.isOpen() && used.generation == p.generation && len(p.idle) < maxIdle && p.dialer.open.Err() == nil {
		p.idle = append(p.idle, used)
	} else {
		used.close()
	}
}

// discard closes a connection that has failed. The others may have failed with it, so it retires them.
func (p *pool) discard(failed *connection, err error) {
	failed.close()
	p.dialer.noteFailure(failed.address, err)
	p.retire(failed)
}

// retire replaces the connections of this one's generation, so that the pool asks for the master again. Those that are
// busy still get their replies.
func (p *pool) retire(example *connection) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if example.generation == p.generation {
		p.retireLocked()
	}
}

func (p *pool) retireLocked() {
	p.generation++
	for _, idle := range p.idle {
		idle.close()
	}
	p.idle = nil
}

func (p *pool) close() {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.retireLocked()
}

// startReview needs the lock.
func (p *pool) startReview() {
	if p.isReviewing {
		return
	}
	p.isReviewing = true
	go func() {
		p.review()
		p.mutex.Lock()
		defer p.mutex.Unlock()
		p.isReviewing, p.reviewedAt = false, time.Now()
	}()
}

// review moves the pool if its node is silent, or names another master.
func (p *pool) review() {
	asked, isNew, err := p.get(p.dialer.open)
	if err != nil {
		return
	}
	if isNew {
		// The dialer has just asked.
		p.put(asked)
		return
	}
	master, err := askForMaster(asked)
	if err != nil && !isReply(err) {
		p.discard(asked, err)
		return
	}
	defer p.put(asked)
	if err != nil {
		return
	}
	if moved := p.dialer.moveTo(master, asked); moved != nil {
		p.adopt(moved)
		p.put(moved)
	}
}
