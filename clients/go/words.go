package disque

// This file turns the options of a job into the words of a command.

import (
	"math"
	"time"
)

// usualWords is the capacity that an ADDJOB with few options needs.
const usualWords = 14

func (s *settings) runsAtMostOnce() bool { return s.lease != nil && *s.lease == 0 }

// appendRules appends the options that both a job and a declaration can state.
func (s *settings) appendRules(words []any) []any {
	if s.lease != nil {
		words = append(words, "RETRY", milliseconds(*s.lease))
	}
	if s.keep != nil {
		words = append(words, "KEEP", milliseconds(*s.keep))
	}
	if s.maxAttempts != nil {
		words = append(words, "MAXDELIVERIES", *s.maxAttempts)
	}
	if s.backoff != nil {
		words = append(words, "BACKOFF", rangeText(*s.backoff))
	}
	return s.appendCosts(words)
}

func rangeText(backoff [2]time.Duration) string {
	return milliseconds(backoff[0]) + ".." + milliseconds(backoff[1])
}

// appendWords appends the options of ADDJOB and ADDJOBS. The marker gives the job the defaults of tasks.
func (s *settings) appendWords(words []any) []any {
	words = s.appendRules(append(words, "TASKFORMAT", taskFormat))
	if s.ttl != nil {
		// The server counts a TTL from the command.
		words = append(words, "TTL", milliseconds(s.delay+min(*s.ttl, math.MaxInt64-s.delay)))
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
	if s.maxWait > 0 {
		words = append(words, "MAXWAIT", milliseconds(s.maxWait))
	}
	if s.members != nil {
		words = appendAfter(words, s.memberIDs(), !s.runsAfterFailures)
	}
	if s.isSynced {
		words = append(words, "SYNC")
	}
	for pair := s.attributes; len(pair) > 0; pair = pair[2:] {
		words = append(words, "ATTR", pair[0], pair[1])
	}
	return words
}
