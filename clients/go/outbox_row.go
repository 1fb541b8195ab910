package disque

// This file writes and reads the column job of the outbox. docs/internals/workers.md specifies that stored format.

import (
	"crypto/rand"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

const (
	rowVersion = 1
	// rowWindow is the time for which a generated key finds the job of a row that was sent but not deleted.
	rowWindow = time.Hour
	// replaceTime is the part of its delay that a late row with replace keeps, so that the next one can replace it.
	replaceTime = time.Second
)

// A storedJob is the content of a row.
type storedJob struct {
	Version int            `json:"version"`
	Token   string         `json:"token"`
	Body    *string        `json:"body"`
	Stated  jsontext.Value `json:"options"`
	// Members has the IDs that a callback waits for.
	Members []string `json:"members,omitzero"`

	options storedOptions
	// named has the names of the stated options. One that is stated as null gets the server's default, not that of tasks.
	named map[string]jsontext.Value
}

// storedOptions has the options of all languages. Times are in milliseconds.
type storedOptions struct {
	Delay         *uint64           `json:"delay,omitzero"`
	Retry         *uint64           `json:"retry,omitzero"`
	TTL           *uint64           `json:"ttl,omitzero"`
	Window        *uint64           `json:"window,omitzero"`
	Keep          *uint64           `json:"keep,omitzero"`
	MaxWait       *uint64           `json:"max_wait,omitzero"`
	At            *int64            `json:"at,omitzero"`
	Replicate     *int64            `json:"replicate,omitzero"`
	MaxLen        *int64            `json:"max_len,omitzero"`
	Priority      *int64            `json:"priority,omitzero"`
	MaxDeliveries *int64            `json:"max_deliveries,omitzero"`
	Cost          *int64            `json:"cost,omitzero"`
	Sync          bool              `json:"sync,omitzero"`
	Replace       bool              `json:"replace,omitzero"`
	Rerun         bool              `json:"rerun,omitzero"`
	IfSucceeded   bool              `json:"if_succeeded,omitzero"`
	Key           *string           `json:"key,omitzero"`
	Group         *string           `json:"group,omitzero"`
	Backoff       *string           `json:"backoff,omitzero"`
	After         []string          `json:"after,omitzero"`
	Attributes    map[string]string `json:"attributes,omitempty"`
}

// encodeRow returns the column job, or the reason why the job cannot go through the outbox.
func encodeRow(a *addition) (string, error) {
	isInvalid := func(text string) bool { return !utf8.ValidString(text) }
	switch {
	case a.runsAtMostOnce():
		return "", errors.New("disque: the outbox cannot be combined with a Lease of 0")
	case strings.Contains(a.queue, "\x00"):
		return "", errors.New("disque: the outbox cannot store a queue's name with a NUL character")
	case slices.ContainsFunc(append([]string{a.queue, a.key, a.group}, a.attributes...), isInvalid):
		return "", errors.New("disque: in the outbox, a queue, a key, a group and attributes must be UTF-8")
	case a.ttl != nil && a.delay >= longestDuration:
		return "", errors.New("disque: with a TTL, a Delay must be less than 68 years")
	}
	if err := a.refusal(); err != nil {
		return "", err
	}
	stated, err := json.Marshal(statedOptions(&a.settings))
	if err != nil {
		return "", fmt.Errorf("disque: %w", err)
	}
	encoded, err := json.Marshal(storedJob{
		Version: rowVersion, Token: rand.Text()[:16], Body: new(a.bodyOf(a.data[0])), Stated: stated, Members: a.memberIDs(),
	})
	return string(encoded), err
}

// longestDuration is what the server shortens longer ones to.
const longestDuration = (1<<31 - 1) * time.Second

func statedOptions(s *settings) storedOptions {
	span := func(duration time.Duration) uint64 { return uint64(duration.Milliseconds()) }
	number := func(number int) int64 { return int64(number) }
	return storedOptions{
		Delay: converted(unlessZero(s.delay), span), Window: converted(unlessZero(s.window), span),
		Retry: converted(s.lease, span), TTL: converted(s.ttl, span), Keep: converted(s.keep, span),
		At:        converted(unlessZero(s.at), time.Time.UnixMilli),
		Replicate: converted(unlessZero(s.replicas), number), Priority: converted(unlessZero(s.priority), number),
		MaxDeliveries: converted(s.maxAttempts, number), Cost: converted(s.cost, number),
		Sync: s.isSynced, Replace: s.replaces, Key: unlessZero(s.key), Group: unlessZero(s.group),
		Backoff: converted(s.backoff, rangeText), Attributes: attributeMap(s.attributes),
		MaxWait: converted(unlessZero(s.maxWait), span), IfSucceeded: len(s.members) > 0 && !s.runsAfterFailures,
	}
}

func unlessZero[T comparable](value T) *T {
	if value == *new(T) {
		return nil
	}
	return &value
}

func converted[From, To any](value *From, convert func(From) To) *To {
	if value == nil {
		return nil
	}
	return new(convert(*value))
}

// An unreadableError is about a row that no retry can send.
type unreadableError struct{ cause error }

func (e *unreadableError) Error() string { return "the row is unreadable: " + e.cause.Error() }

// decodeRow fails unless it understands the version and every option.
func decodeRow(text string) (*storedJob, error) {
	job := &storedJob{}
	err := json.Unmarshal([]byte(text), job)
	switch {
	case err != nil:
	case job.Version != rowVersion:
		err = fmt.Errorf("it has version %d, and this package reads version %d", job.Version, rowVersion)
	case job.Token == "" || job.Body == nil || job.Stated.Kind() != '{':
		err = errors.New("its token, body or options are invalid")
	default:
		err = errors.Join(json.Unmarshal(job.Stated, &job.options, json.RejectUnknownMembers(true)), json.Unmarshal(job.Stated, &job.named))
	}
	if err != nil {
		return nil, &unreadableError{err}
	}
	return job, nil
}

// words returns the options of ADDJOB for a row of this age, except the marker, and those for its key and its members.
func (j *storedJob) words(age time.Duration) (words []any) {
	o := j.options
	if o.Delay != nil {
		least := uint64(0)
		if o.Replace {
			least = min(*o.Delay, uint64(replaceTime.Milliseconds()))
		}
		o.Delay = new(max(least, *o.Delay-min(*o.Delay, uint64(max(0, age.Milliseconds())))))
	}
	if o.TTL != nil && *o.TTL > 0 && o.Delay != nil {
		// The server counts a TTL from the command.
		o.TTL = new(*o.TTL + *o.Delay)
	}
	span := func(ms uint64) string { return strconv.FormatUint(ms, 10) + "ms" }
	instant := func(ms int64) string { return time.UnixMilli(ms).UTC().Format("2006-01-02T15:04:05.000Z") }
	words = slices.Concat(
		option("DELAY", converted(o.Delay, span)), option("RETRY", converted(o.Retry, span)), option("TTL", converted(o.TTL, span)),
		option("KEEP", converted(o.Keep, span)), option("AT", converted(o.At, instant)), option("REPLICATE", o.Replicate),
		option("MAXLEN", o.MaxLen), option("PRIORITY", o.Priority), option("MAXDELIVERIES", o.MaxDeliveries),
		option("COST", o.Cost), option("GROUP", o.Group), option("BACKOFF", o.Backoff),
		option("MAXWAIT", converted(o.MaxWait, span)),
		j.ifNull("retry", "RETRY", "5m"), j.ifNull("keep", "KEEP", "0"),
		j.ifNull("max_deliveries", "MAXDELIVERIES", "0"), j.ifNull("backoff", "BACKOFF", "default"),
	)
	if o.Sync {
		words = append(words, "SYNC")
	}
	return append(words, attributeWords(o.Attributes)...)
}

// keyWords returns the options for the job's key.
func (j *storedJob) keyWords() []any {
	o := &j.options
	if o.Key == nil {
		return []any{"DEDUP", resendPrefix + j.Token, "WINDOW", milliseconds(rowWindow), "WITHSTATE"}
	}
	words := []any{"DEDUP", *o.Key}
	if o.Rerun {
		words = append(words, "RERUN")
	} else if o.Window != nil {
		words = append(words, "WINDOW", strconv.FormatUint(*o.Window, 10)+"ms")
	}
	// WITHSTATE would turn the refusal of REPLACE into the ID of the job that stays.
	if o.Replace {
		return append(words, "REPLACE")
	}
	return append(words, "WITHSTATE")
}

// ifNull returns the words that give an option the server's default, if it is stated as null.
func (j *storedJob) ifNull(stored, name, value string) []any {
	if j.named[stored].Kind() != 'n' {
		return nil
	}
	return []any{"DEFAULT", name, value}
}

func option[T any](name string, value *T) []any {
	if value == nil {
		return nil
	}
	return []any{name, *value}
}

func attributeWords(attributes map[string]string) (words []any) {
	for _, name := range slices.Sorted(maps.Keys(attributes)) {
		words = append(words, "ATTR", name, attributes[name])
	}
	return words
}
