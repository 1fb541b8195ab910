package disque

import (
	"context"
	"math"
	"slices"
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
		return policy{}, unsent(ctx, err)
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

// duration returns the option if it is given, or else the policy's field if that is set, or else the fallback.
func (p policy) duration(option *time.Duration, field string, fallback time.Duration) time.Duration {
	switch {
	case option != nil:
		return *option
	case p.has(field):
		return parseDuration(p.text(field))
	}
	return fallback
}

// withDefaults fills in the options that neither the application nor the queue's policy has set.
func (s settings) withDefaults(policy policy, versions *versionCheck) settings {
	if s.maxAttempts == nil && !policy.has("max-deliveries") {
		s.maxAttempts = new(defaultAttempts)
	}
	if s.backoff == nil && !policy.has("backoff") {
		s.backoff = &defaultBackoff
	}
	if s.keep == nil && !policy.has("keep") {
		s.keep = new(defaultKeep)
	}
	if s.lease == nil && !policy.has("retry") {
		s.lease = new(defaultLease)
		// With a short TTL, the job would expire before a lease of a minute has ended.
		if ttl := policy.duration(s.ttl, "ttl", 0); ttl > 0 {
			s.lease = new(min(defaultLease, max(time.Second, ttl/10)))
		}
	}
	// The server counts a TTL from the command.
	if s.ttl != nil {
		s.ttl = new(s.delay + min(*s.ttl, math.MaxInt64-s.delay))
	} else if !policy.has("ttl") && versions.needsTTL() {
		s.ttl = new(s.delay + oldServerTTL)
	}
	// The server runs a job at most once only if it has one replica.
	if s.lease != nil && *s.lease == 0 && s.replicas == 0 {
		s.replicas = 1
	}
	return s
}

// looksLikeDefault reports whether a worker would take a job's option for a producer's default, and would replace it
// with that of its task.
func looksLikeDefault[T comparable](ofJob, ofTask *T, usual ...T) bool {
	return ofJob != nil && slices.Contains(usual, *ofJob) && (ofTask == nil || *ofTask != *ofJob)
}

// usualWords is the capacity that an ADDJOB with the default options needs.
const usualWords = 18

// appendWords appends the options of ADDJOB and ADDJOBS.
func (s *settings) appendWords(words []any) []any {
	if s.lease != nil {
		words = append(words, "RETRY", milliseconds(*s.lease))
	}
	if s.ttl != nil {
		words = append(words, "TTL", milliseconds(*s.ttl))
	}
	if s.keep != nil {
		words = append(words, "KEEP", milliseconds(*s.keep))
	}
	if s.maxAttempts != nil {
		words = append(words, "MAXDELIVERIES", *s.maxAttempts)
	}
	if s.backoff != nil {
		words = append(words, "BACKOFF", milliseconds(s.backoff[0])+".."+milliseconds(s.backoff[1]))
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
