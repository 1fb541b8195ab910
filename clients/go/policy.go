package disque

import (
	"context"
	"math"
	"sync"
	"time"
)

const (
	policyLifetime = 10 * time.Second
	// serverLease is the longest lease that the server gives by default.
	serverLease = 5 * time.Minute
	// ownOptions is the attribute that tells a worker not to apply its task's options to a job.
	ownOptions = "disque-options"
)

// A policy has those fields of a queue's policy that are set.
type policy struct{ fields }

// A policyCache forgets all policies at intervals, so that it does not grow with the partitions that were ever used.
type policyCache struct {
	mutex   sync.Mutex
	byQueue map[string]policy
	began   time.Time
}

// current returns the policies of the present interval. The caller has the lock.
func (c *policyCache) current() map[string]policy {
	if time.Since(c.began) >= policyLifetime {
		c.byQueue, c.began = map[string]policy{}, time.Now()
	}
	return c.byQueue
}

func (c *Client) policy(ctx context.Context, queue string) (policy, error) {
	c.policies.mutex.Lock()
	policies := c.policies.current()
	cached, isCached := policies[queue]
	c.policies.mutex.Unlock()
	if isCached {
		return cached, nil
	}
	// A user who may not read policies gets the defaults of tasks.
	rows, err := c.ask(ctx, "QCONF", "GET", queue)
	if err != nil && !hasCode(err, "NOPERM") {
		return policy{}, err
	}
	read := policy{fields{}}
	for _, row := range list(rows) {
		if item(row, 2) != "default" && item(row, 1) != "default" {
			read.fields[text(item(row, 0))] = item(row, 1)
		}
	}
	c.policies.mutex.Lock()
	defer c.policies.mutex.Unlock()
	policies[queue] = read
	return read, nil
}

// withMarkedDefaults makes appendWords send a default for each option that the application has not stated.
func (s settings) withMarkedDefaults() settings {
	s.defaults = &jobDefaults{defaultLease, defaultBackoff}
	if s.ttl != nil {
		// The job must not expire before its retry.
		s.defaults.lease = min(defaultLease, max(time.Second, *s.ttl/10))
		// The server counts a TTL from the command.
		s.ttl = new(s.delay + min(*s.ttl, math.MaxInt64-s.delay))
	}
	return s
}

// jobDefaults has those defaults that differ between jobs.
type jobDefaults struct {
	lease   time.Duration
	backoff [2]time.Duration
}

func (s *settings) runsAtMostOnce() bool { return s.lease != nil && *s.lease == 0 }

// looksLikeDefault reports whether a worker would take a job's option for a producer's default, and would replace it
// with that of its task.
func looksLikeDefault[T comparable](ofJob, ofTask *T, usual T) bool {
	return ofJob != nil && *ofJob == usual && (ofTask == nil || *ofTask != *ofJob)
}

// usualWords is the capacity that an ADDJOB with the default options needs.
const usualWords = 22

// appendRules appends the options that have defaults.
func (s *settings) appendRules(words []any) []any {
	if s.lease != nil {
		words = append(words, "RETRY", milliseconds(*s.lease))
	} else if s.defaults != nil {
		words = append(words, "DEFAULT", "RETRY", milliseconds(s.defaults.lease))
	}
	if s.keep != nil {
		words = append(words, "KEEP", milliseconds(*s.keep))
	} else if s.defaults != nil {
		words = append(words, "DEFAULT", "KEEP", milliseconds(defaultKeep))
	}
	if s.maxAttempts != nil {
		words = append(words, "MAXDELIVERIES", *s.maxAttempts)
	} else if s.defaults != nil {
		words = append(words, "DEFAULT", "MAXDELIVERIES", defaultAttempts)
	}
	if s.backoff != nil {
		words = append(words, "BACKOFF", rangeText(*s.backoff))
	} else if s.defaults != nil {
		words = append(words, "DEFAULT", "BACKOFF", rangeText(s.defaults.backoff))
	}
	return words
}

func rangeText(backoff [2]time.Duration) string {
	return milliseconds(backoff[0]) + ".." + milliseconds(backoff[1])
}

// appendWords appends the options of ADDJOB and ADDJOBS.
func (s *settings) appendWords(words []any) []any {
	words = s.appendCosts(s.appendRules(words))
	if s.ttl != nil {
		words = append(words, "TTL", milliseconds(*s.ttl))
	}
	if !s.at.IsZero() {
		words = append(words, "AT", s.at.UTC().Format("2006-01-02T15:04:05.000Z"))
	}
	if s.delay > 0 {
		words = append(words, "DELAY", milliseconds(s.delay))
	}
	if s.priority != 0 {
		words = append(words, "PRIORITY", s.priority)
	}
	if s.replicas > 0 {
		words = append(words, "REPLICATE", s.replicas)
	} else if s.runsAtMostOnce() {
		// The server accepts such a job only with one replica.
		words = append(words, "REPLICATE", 1)
	}
	if s.group != "" {
		words = append(words, "GROUP", s.group)
	}
	if s.key != "" {
		words = append(words, "DEDUP", s.key)
	}
	if s.window > 0 {
		words = append(words, "WINDOW", milliseconds(s.window))
	}
	if s.replaces {
		words = append(words, "REPLACE")
	}
	if s.isSynced {
		words = append(words, "SYNC")
	}
	for pair := s.attributes; len(pair) > 0; pair = pair[2:] {
		words = append(words, "ATTR", pair[0], pair[1])
	}
	return words
}
