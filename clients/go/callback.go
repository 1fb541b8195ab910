package disque

// This file adds the callbacks of batches, and gives a running one its members.

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
)

// A memberRef is the queue and the ID of a member, as the body of its callback lists them.
type memberRef [2]string

func (m memberRef) queue() string { return m[0] }
func (m memberRef) id() string    { return m[1] }

// After makes a job the callback of a batch: it waits until these members, their successors, and the members of any
// callback among those have ended. Give the option once for each type of result, with up to 100,000 members in all.
//
// The callback is dead-lettered unless all members have succeeded, or it has the option [AlsoAfterFailures].
func After[Result any](members ...*Handle[Result]) Option {
	var refs []memberRef
	var err error
	for _, member := range members {
		if member == nil {
			err = errors.New("a handle is nil")
		} else {
			err = require(jobID.MatchString(member.id), "%q is no job ID", member.id)
		}
		if err != nil {
			break
		}
		refs = append(refs, memberRef{member.queue, member.id})
	}
	return Option{"After", forJob, err, func(s *settings) { s.members = append(slices.Clip(s.members), refs...) }}
}

// AlsoAfterFailures lets a callback run even if members have failed, were cancelled or are unknown.
func AlsoAfterFailures() Option {
	return Option{"AlsoAfterFailures", forJobs, nil, func(s *settings) { s.runsAfterFailures = true }}
}

// Members returns the jobs of this task among the members of the running callback, in the order of [After].
// ctx is the context of the callback's function. The results stay available for as long as the callback exists.
func (t *Task[Data, Result]) Members(ctx context.Context) (members []*Handle[Result]) {
	job := JobFrom(ctx)
	if job.client == nil {
		return nil
	}
	callback, _ := openCallback(job.Body)
	task := t.queueAt(job.client)
	for _, member := range callback.members {
		if member.queue() == task || t.settings.isPartitioned && strings.HasPrefix(member.queue(), task+"/") {
			id := urlSafe.Replace(member.id())
			members = append(members, &Handle[Result]{client: job.client, id: id, queue: member.queue(), timeout: t.settings.enqueueTimeout})
		}
	}
	return members
}

// bodyOf returns the body of a job with these settings and this JSON of its data.
func (s *settings) bodyOf(data string) string {
	if len(s.members) == 0 {
		return encodeBody(data)
	}
	members, _ := encodeJSON(s.members)
	return `{"$after":` + members + `,"$body":` + data + "}"
}

// memberIDs returns the IDs for AFTER.
func (s *settings) memberIDs() (ids []string) {
	for _, member := range s.members {
		ids = append(ids, member.id())
	}
	return distinctIDs(ids)
}

// distinctIDs keeps the first of the IDs that name one job.
func distinctIDs(ids []string) []string {
	seen := map[string]bool{}
	return slices.DeleteFunc(ids, func(id string) bool {
		id = urlSafe.Replace(id)
		isRepeat := seen[id]
		seen[id] = true
		return isRepeat
	})
}

// appendAfter appends the options that hold a job until these members have ended. They must precede ATTR.
func appendAfter(words []any, ids []string, ifSucceeded bool) []any {
	if len(ids) == 0 {
		return words
	}
	words = append(words, "AFTER", len(ids))
	for _, id := range ids {
		words = append(words, id)
	}
	if ifSucceeded {
		words = append(words, "IFSUCCEEDED")
	}
	return words
}

// A callbackBody has no members if it only wraps data with a reserved shape.
type callbackBody struct {
	members []memberRef
	data    []byte
}

// openCallback reports false for a body of any other shape.
func openCallback(body []byte) (callback callbackBody, isWrapped bool) {
	if !bytes.Contains(body, []byte(`"$after"`)) {
		return callbackBody{}, false
	}
	var object map[string]json.RawMessage
	if json.Unmarshal(bytes.TrimSuffix(body, []byte(onlyIfSucceeded)), &object) != nil ||
		len(object) != 2 || object["$body"] == nil || json.Unmarshal(object["$after"], &callback.members) != nil {
		return callbackBody{}, false
	}
	callback.data = object["$body"]
	return callback, true
}

// checkBatch returns the error that keeps a callback from running now, or nil.
func (d *delivery) checkBatch(ctx context.Context) error {
	if err := d.job.failureOfBatch(); err != nil {
		return err
	}
	return d.checkOldCallback(ctx)
}

func (j *Job) failureOfBatch() error {
	if j.batchFailure == "" {
		return nil
	}
	return GiveUp(errors.New(j.batchFailure))
}
