package disque

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"
)

const (
	// emptyVersion is that of a worker without schedules for the queue. It is always the oldest.
	emptyVersion = ""
	ownerKey     = "owner"
	// ownerRecordTTL is a second longer than the record's delay. The server recognizes the record by that.
	ownerRecordTTL = 7*day + time.Second
	renewAfter     = 4 * time.Second
	// takeOverAfter is the time after which an owner that has not renewed its record is gone.
	takeOverAfter = 30 * time.Second
	maxVersions   = 20
)

// An ownership decides which version of an application sets the schedules of a queue: the newest that is running.
//
// The owner keeps rewriting a record, which is a delayed job that all languages read. docs/internals/workers.md
// specifies it. What a worker has seen of the record outlasts a server that loses its data.
type ownership struct {
	client *Client
	// queue is that of the record, and version that of this worker.
	queue, version string
	// owner is the version that was last seen to own the schedules, or nil.
	owner *string
	// firstSeen orders the versions. It has Unix milliseconds.
	firstSeen map[string]float64
	// record is nil if the last reading has found none.
	record         *ownerRecord
	unchangedSince time.Time
}

type ownerRecord struct {
	Owner     string             `json:"owner"`
	FirstSeen map[string]float64 `json:"first_seen"`

	id  string
	age time.Duration
}

func newOwnership(client *Client, queue, version string) *ownership {
	return &ownership{client: client, queue: queue + ".schedules", version: version, firstSeen: map[string]float64{}}
}

func (o *ownership) hasNewerOwner() bool { return o.owner != nil && o.compare(*o.owner, o.version) > 0 }

func (o *ownership) mayLead() bool {
	return !o.hasNewerOwner() || time.Since(o.unchangedSince) >= takeOverAfter
}

// compare orders versions, the oldest first.
func (o *ownership) compare(a, b string) int {
	return cmp.Or(cmp.Compare(o.firstSeen[a], o.firstSeen[b]), cmp.Compare(a, b))
}

func (o *ownership) read(ctx context.Context) error {
	reply, err := o.client.administer(ctx, "SHOW", "KEY", o.queue, ownerKey)
	if err != nil {
		return err
	}
	o.remember(parseOwnerRecord(fieldsOf(reply)))

	// A version that the record lacks is later than all others, whatever this machine's clock says.
	if _, isListed := o.firstSeen[o.version]; !isListed && o.version != emptyVersion {
		latest := float64(time.Now().UnixMilli())
		for _, seenAt := range o.firstSeen {
			latest = max(latest, seenAt+1)
		}
		o.firstSeen[o.version] = latest
	}
	return nil
}

// parseOwnerRecord returns nil if there is no job with the key, or if it is some other job.
func parseOwnerRecord(job fields) *ownerRecord {
	record := &ownerRecord{id: job.text("id"), age: ownerRecordTTL - time.Duration(job.number("ttl"))*time.Second}
	if json.Unmarshal([]byte(job.text("body")), record) != nil || record.FirstSeen == nil {
		return nil
	}
	return record
}

func (o *ownership) remember(record *ownerRecord) {
	previous := o.record
	o.record = record
	if record == nil {
		if previous != nil || o.unchangedSince.IsZero() {
			o.unchangedSince = time.Now()
		}
		return
	}

	if o.unchangedSince.IsZero() {
		o.unchangedSince = time.Now().Add(-record.age)
	} else if previous == nil || previous.id != record.id {
		o.unchangedSince = time.Now()
	}
	o.owner = &record.Owner
	for version, seenAt := range record.FirstSeen {
		if known, isKnown := o.firstSeen[version]; !isKnown || seenAt < known {
			o.firstSeen[version] = seenAt
		}
	}
}

// noteOutage begins the wait for the owner again, because that could not renew its record either.
func (o *ownership) noteOutage() {
	if !o.unchangedSince.IsZero() {
		o.unchangedSince, o.record = time.Now(), nil
	}
}

// claim writes the record, unless another worker of this version just has.
func (o *ownership) claim(ctx context.Context) error {
	if o.record != nil && o.record.Owner == o.version && o.record.age < renewAfter {
		return nil
	}
	versions := slices.SortedFunc(maps.Keys(o.firstSeen), o.compare)
	for _, old := range versions[:max(0, len(versions)-maxVersions)] {
		if old != o.version {
			delete(o.firstSeen, old)
		}
	}
	body, err := encodeJSON(ownerRecord{Owner: o.version, FirstSeen: o.firstSeen})
	if err != nil {
		return err
	}
	ttl := int64(ownerRecordTTL / time.Second)
	_, err = o.client.administer(ctx, "ADDJOB", o.queue, body, 1000, "DEDUP", ownerKey, "REPLACE", "DELAY", ttl-1, "TTL", ttl)
	if err == nil {
		o.owner = &o.version
	}
	return err
}

func (o *ownership) release(ctx context.Context) error {
	_, err := o.client.administer(ctx, "CANCEL", "KEY", o.queue, ownerKey)
	if err == nil {
		o.owner = nil
	}
	return err
}
