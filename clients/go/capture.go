package disque

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"
)

var errNoServer = errors.New("disque: the client of a Capture has no server; run a job with Task.Perform")

// A Capture records the jobs that a test enqueues, instead of sending them. [Task.Captured] returns them.
//
// It checks data, runs the middlewares of [WrapEnqueue], and then refuses the options that a server would. It runs no
// job by itself, and records a job even if its [Key] is taken. A job is [Waiting] or [Delayed] until it is cancelled, or
// [Task.Perform] ends it. Handles then show its result, and callbacks count it as a server would. A status has no [Why].
// Calls that need a server fail.
type Capture struct {
	client *Client

	mutex sync.Mutex
	jobs  []*capturedJob
	byID  map[string]*capturedJob
}

type capturedJob struct {
	id, data string
	// task is the queue of the job's task, and queue may be a partition of that.
	task, queue string
	settings    settings
	cost        int
	// ended is empty until the job is cancelled or performed. reason is the error of a failed one.
	ended     State
	reason    string
	result    []byte
	successor *capturedJob
}

// A CapturedJob is a job that a [Capture] has recorded, with the options of its task and of its call.
type CapturedJob[Data any] struct {
	ID, Queue string
	// Data is what a worker would get, after its way through JSON.
	Data                  Data
	Delay                 time.Duration
	At                    time.Time
	Key, Group, Partition string
	Priority, Cost        int
	Attributes            map[string]string
	// Members has the IDs that the job has got with [After].
	Members     []string
	IsCancelled bool
}

// NewCapture returns an empty capture. It takes the options of [Open], and needs no closing.
func NewCapture(options ...Option) (*Capture, error) {
	client, err := Open("unused.invalid", options...)
	if err != nil {
		return nil, err
	}
	client.capture = &Capture{client: client, byID: map[string]*capturedJob{}}
	return client.capture, nil
}

// Client returns the client to give to the code under test.
func (c *Capture) Client() *Client { return c.client }

// Captured returns the task's jobs in a capture, oldest first. It fails if a worker could not decode one of them.
func (t *Task[Data, Result]) Captured(capture *Capture) (jobs []CapturedJob[Data], err error) {
	capture.mutex.Lock()
	defer capture.mutex.Unlock()
	task := t.queueAt(capture.client)
	for _, job := range capture.jobs {
		if job.task != task {
			continue
		}
		data, _, err := dataOf[Data](task, []byte(encodeBody(job.data)))
		if err != nil {
			return nil, fmt.Errorf("disque: %w", err)
		}
		chosen := &job.settings
		jobs = append(jobs, CapturedJob[Data]{
			ID: job.id, Queue: job.queue, Data: data, Delay: chosen.delay, At: chosen.at,
			Key: chosen.key, Group: chosen.group, Partition: chosen.partition, Priority: chosen.priority,
			Cost: job.cost, Attributes: attributeMap(chosen.attributes), Members: chosen.memberIDs(), IsCancelled: job.ended == Cancelled,
		})
	}
	return jobs, nil
}

func (c *Capture) record(ctx context.Context, add *addition) (ids []string, err error) {
	if err := c.check(ctx); err != nil {
		return nil, err
	}
	if err := add.refusal(); err != nil {
		return nil, err
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	for at := range add.data {
		job := newCapturedJob(add, at)
		c.add(job)
		ids = append(ids, job.id)
	}
	return ids, nil
}

func newCapturedJob(add *addition, at int) *capturedJob {
	job := &capturedJob{id: madeUpID(), data: add.data[at], task: add.task, queue: add.queue, settings: add.settings, cost: add.costAt(at)}
	if add.keys != nil {
		job.settings.key = add.keys[at]
	}
	return job
}

// add needs the lock.
func (c *Capture) add(job *capturedJob) { c.jobs, c.byID[job.id] = append(c.jobs, job), job }

// check fails as a call to a server would.
func (c *Capture) check(ctx context.Context) error {
	switch {
	case ctx.Err() != nil:
		return endedUnsent(ctx)
	case c.client.isClosed():
		return ErrClosed
	}
	return nil
}

func madeUpID() string { return "D-00000000-" + rand.Text()[:24] + "-0001" }

func (c *Capture) cancel(ctx context.Context, id string) (isCancelled bool, err error) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	job := c.byID[id]
	if err := c.check(ctx); err != nil || job == nil {
		return false, err
	}
	return c.cancelJob(job), nil
}

// cancelJob reports whether the job is now cancelled. It needs the lock.
func (c *Capture) cancelJob(job *capturedJob) bool {
	if state := c.statusOf(job).State; state == Waiting || state == Delayed {
		job.ended = Cancelled
	}
	return job.ended == Cancelled
}

func (c *Capture) status(id string) Status {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	job := c.byID[id]
	status := c.statusOf(job)
	if job != nil && len(job.settings.members) > 0 {
		status.Batch = &Batch{Counts: countMembers(c.membersOf(job)), Descendants: countMembers(c.descendantsOf(job))}
	}
	return status
}

// statusOf returns the state and the error of a job, which may be nil. It needs the lock.
func (c *Capture) statusOf(job *capturedJob) Status {
	if job == nil {
		return Status{State: Unknown}
	}
	if job.ended != "" {
		return Status{State: job.ended, Error: job.reason}
	}
	switch waits, failure := c.judgeBatch(job); {
	case failure != nil:
		return Status{State: Failed, Error: failure.Error()}
	case waits || job.settings.delay > 0 || time.Until(job.settings.at) > 0:
		return Status{State: Delayed}
	}
	return Status{State: Waiting}
}
