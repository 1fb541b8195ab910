package disque

import (
	"context"
	"errors"
	"fmt"
)

// maxBodies is the limit of ADDJOBS.
const maxBodies = 10_000

// A Task is a kind of job with a queue of its own. Use struct{} for a task without data or without a result.
//
// Data and Result are encoded with [encoding/json]. Other languages see the names in a struct's json tags. Data is
// refused if it has a [time.Duration], invalid UTF-8, or a value in a field that JSON drops, such as an unexported one.
type Task[Data, Result any] struct {
	name     string
	settings settings
	err      error
}

// NewTask declares a task whose queue has this name. The producer and the worker should share the declaration.
func NewTask[Data, Result any](name string, options ...Option) *Task[Data, Result] {
	// A time limit below 0 leaves it to the worker.
	chosen, err := settings{enqueueTimeout: defaultEnqueueTimeout, timeLimit: -1}.with(forTask, options)
	if name == "" {
		err = errors.New("disque: the name of a task is empty")
	} else if chosen.isPartitioned && foreignWildcard.MatchString(name) {
		err = fmt.Errorf("disque: the name of the partitioned task %s contains a wildcard", name)
	} else if err == nil {
		// Without data, this only checks the function's type.
		err = applyCostFunc[Data](&chosen)
	}
	return &Task[Data, Result]{name, chosen, err}
}

// Enqueue adds a job, and returns once it is replicated. If a reply is lost, it sends the job again in a way that adds
// no second one. With a [Key], that needs a [Window] or [Replace]. After an error, the job can exist
// only if the error wraps [ErrReplyLost], or the job has a [Key].
func (t *Task[Data, Result]) Enqueue(ctx context.Context, client *Client, data Data, options ...Option) (*Handle[Result], error) {
	add, err := t.prepareOne(client, data, options)
	if err != nil {
		return nil, err
	}
	handles, err := t.enqueue(ctx, add)
	if err != nil {
		return nil, err
	}
	return handles[0], nil
}

// EnqueueMany adds a job for each element, all of up to 10,000 or none. It takes no [Key].
// Only with [Keys] does it resend, and an error may then leave a part of the jobs.
func (t *Task[Data, Result]) EnqueueMany(ctx context.Context, client *Client, data []Data, options ...Option) ([]*Handle[Result], error) {
	add, err := t.prepare(client, data, options)
	switch {
	case err != nil:
		return nil, err
	case add.key != "":
		return nil, errors.New("disque: EnqueueMany takes no Key, because a key names one job; use Keys")
	case add.keys != nil && len(add.keys) != len(data):
		return nil, fmt.Errorf("disque: EnqueueMany needs one key for each job, not %d for %d", len(add.keys), len(data))
	case len(data) > maxBodies:
		return nil, fmt.Errorf("disque: EnqueueMany takes at most %d jobs, not %d", maxBodies, len(data))
	case len(data) == 0:
		return nil, nil
	}
	add.isBatch = true
	return t.enqueue(ctx, add)
}

// Find returns the handle of the job with this ID, as in another process than the one that has added it.
// Status and Result fail if the server shows that the job belongs to another task.
func (t *Task[Data, Result]) Find(client *Client, id string) *Handle[Result] {
	return &Handle[Result]{client: client, id: id, queue: t.queueAt(client), timeout: t.settings.enqueueTimeout, task: t.queueAt(client)}
}

func (t *Task[Data, Result]) queueAt(client *Client) string {
	return client.settings.queuePrefix + t.name
}

func (t *Task[Data, Result]) prepareOne(client *Client, data Data, options []Option) (*addition, error) {
	add, err := t.prepare(client, []Data{data}, options)
	if err == nil && add.keys != nil {
		return nil, errors.New("disque: Keys is an option of EnqueueMany; use Key")
	}
	return add, err
}

func (t *Task[Data, Result]) prepare(client *Client, data []Data, options []Option) (*addition, error) {
	if t.err != nil {
		return nil, t.err
	}
	add := &addition{settings: t.settings, client: client, task: t.queueAt(client)}
	chosen := &add.settings
	if err := chosen.apply(forJob, options); err != nil {
		return nil, err
	}
	var err error
	if add.queue, err = queueOfPartition(add.task, chosen); err != nil {
		return nil, err
	}
	if chosen.key == "" && (chosen.window > 0 && chosen.keys == nil || chosen.replaces) {
		return nil, errors.New("disque: Window and Replace need a Key")
	}
	if chosen.maxWait > 0 && !chosen.replaces {
		return nil, errors.New("disque: MaxWait needs Replace")
	}
	for _, each := range data {
		encoded, err := encodeData(t.name, each)
		if err != nil {
			return nil, err
		}
		add.data = append(add.data, encoded)
	}
	return add, applyCostFunc(chosen, data...)
}

func (t *Task[Data, Result]) enqueue(ctx context.Context, add *addition) (handles []*Handle[Result], err error) {
	ids, err := add.sendWrapped(ctx)
	for _, id := range ids {
		handles = append(handles, &Handle[Result]{client: add.client, id: id, queue: add.queue, timeout: add.enqueueTimeout})
	}
	return handles, err
}
