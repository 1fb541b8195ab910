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
// job, and records a job even if its [Key] is taken. A job's status is [Waiting], [Delayed] or [Cancelled].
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
	isCancelled bool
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
	IsCancelled           bool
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
			Cost: job.cost, Attributes: attributeMap(chosen.attributes), IsCancelled: job.isCancelled,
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
	for at, data := range add.data {
		job := &capturedJob{id: madeUpID(), data: data, task: add.task, queue: add.queue, settings: add.settings, cost: add.costAt(at)}
		if add.keys != nil {
			job.settings.key = add.keys[at]
		}
		c.jobs, c.byID[job.id], ids = append(c.jobs, job), job, append(ids, job.id)
	}
	return ids, nil
}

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
	job.isCancelled = true
	return true, nil
}

func (c *Capture) state(id string) State {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	switch job := c.byID[id]; {
	case job == nil:
		return Unknown
	case job.isCancelled:
		return Cancelled
	case job.settings.delay > 0 || time.Until(job.settings.at) > 0:
		return Delayed
	}
	return Waiting
}
