package disque

// This file leaves a job to a newer worker if this one does not understand its data, as in a rolling deploy.

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"time"
)

const (
	defaultDeployWindow = time.Hour
	// These bound the pause before such a job is offered again.
	shortestDeployPause, longestDeployPause = time.Second, 30 * time.Second
)

// waitingSince matches the last error of a job that waits for a newer worker, in the form that all packages share.
var waitingSince = regexp.MustCompile(`^NeedsNewerWorker: since (\S+Z): `)

// A newerWorkerError snoozes a job, and records since when it waits.
type newerWorkerError struct {
	since  time.Time
	cause  error
	snooze error
}

func (e *newerWorkerError) Error() string {
	return fmt.Sprintf("NeedsNewerWorker: since %s: %v", e.since.UTC().Format(time.RFC3339), e.cause)
}

func (e *newerWorkerError) As(target any) bool { return errors.As(e.snooze, target) }

// readData decodes a job's data. Its error says what becomes of a job that this worker does not understand.
func readData[Data any](ctx context.Context, task string, job *Job) (data Data, isBarrier bool, err error) {
	if err := checkFormat(job); err != nil {
		return data, false, job.delivery.leaveToNewerWorker(ctx, job.delivery.show(ctx), err)
	}
	encoded, isBarrier := openBody(job.Body)
	encoded = withReadableBytes(encoded, reflect.TypeFor[Data]())
	// Most jobs fit exactly, and are decoded once.
	if isBarrier || !bytes.Contains(encoded, []byte(unsetKey)) && decodeStrictly(encoded, &data) == nil {
		return data, isBarrier, nil
	}
	if data, _, err = dataOf[Data](task, job.Body); err != nil {
		if job.delivery == nil || !json.Valid(encoded) {
			return data, false, GiveUp(err)
		}
		return data, false, job.delivery.leaveToNewerWorker(ctx, job.delivery.show(ctx), err)
	}
	field := unknownField[Data](encoded)
	if field == "" || job.delivery == nil {
		return data, false, nil
	}
	// The body of a plain job, such as a webhook's, often has more than the task wants.
	shown := job.delivery.show(ctx)
	if job.format == 0 && shown != nil && !hasOldMarker(job.Body, shown) {
		return data, false, nil
	}
	cause := fmt.Errorf("the body does not fit the task %s: it has the unexpected field %s", task, field)
	return data, false, job.delivery.leaveToNewerWorker(ctx, shown, cause)
}

// unknownField returns the quoted name of a field that Data lacks, or "". One that its sender never set is no loss.
func unknownField[Data any](encoded []byte) string {
	var tree any
	if decodeJSON(renameOldUnset(encoded), &tree) != nil {
		return ""
	}
	dropUnset(tree, true)
	set, _ := encodeJSON(tree)
	_, field, _ := strings.Cut(fmt.Sprint(decodeStrictly([]byte(set), new(Data))), "json: unknown field ")
	return field
}

// show returns the reply to SHOW, or nil if this user may not inspect the job.
func (d *delivery) show(ctx context.Context) fields {
	ctx, cancel := context.WithTimeout(ctx, defaultEnqueueTimeout)
	defer cancel()
	reply, _, _ := d.persist(ctx, "SHOW", nil)
	return fieldsOf(reply)
}

// leaveToNewerWorker returns a snooze, or a final failure once the job has waited for the deploy window.
func (d *delivery) leaveToNewerWorker(ctx context.Context, job fields, cause error) error {
	since := time.Now()
	pause := longestDeployPause
	match := waitingSince.FindStringSubmatch(job.text("last-error"))
	if job == nil {
		// The time of the first refusal is unknown, so the earlier deliveries stand for it.
		since = since.Add(-time.Duration(d.job.uncounted) * longestDeployPause)
	} else {
		if match != nil {
			since, _ = time.Parse(time.RFC3339, match[1])
		}
		pause = min(max(time.Since(since)/10, shortestDeployPause), longestDeployPause)
	}
	mayWait := time.Since(since) < d.settings.deployWindow && !runsAtMostOnce(d.job.ID)
	if !mayWait || job != nil && !d.isOfTask(job) || d.isOutdatedTick(ctx) {
		return GiveUp(cause)
	}
	if match == nil {
		d.logger.Warn("job waits for a newer worker", "id", d.job.ID, "queue", d.job.Queue, "error", cause)
	}
	return &newerWorkerError{since, cause, Snooze(pause)}
}

// isOutdatedTick reports whether the job's schedule has other data by now. Such a job would only keep the new ticks
// from running.
func (d *delivery) isOutdatedTick(ctx context.Context) bool {
	name, isTick := d.job.Attributes["schedule"]
	if !isTick {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, defaultEnqueueTimeout)
	defer cancel()
	schedule, err := d.client.administer(ctx, "CRON", "GET", name)
	return err == nil && schedule != nil && fieldsOf(schedule).text("body") != string(d.job.Body)
}

// isOfTask reports whether a task, or a plain producer that follows the guide, may have added the job. Any other
// comes from no newer version of that task.
func (d *delivery) isOfTask(job fields) bool {
	return d.job.format > 0 || job.has("key") || hasOldMarker(d.job.Body, job) || hasOldDeliveryLimit(job)
}
