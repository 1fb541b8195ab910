package disque

// This file finds the attempts and the backoff that apply to a job.

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// limits returns the attempts that the server would not enforce by itself, or 0, and the job's backoff. They are 0 and
// nil if this user may not inspect the job.
func (d *delivery) limits(ctx context.Context) (attempts int, backoff *[2]time.Duration) {
	if !d.queue.isTask {
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(ctx, defaultEnqueueTimeout)
	defer cancel()
	return d.limitsOf(ctx, d.show(ctx))
}

// limitsOf returns the limits for this reply of SHOW.
func (d *delivery) limitsOf(ctx context.Context, job fields) (attempts int, backoff *[2]time.Duration) {
	// A dead letter is never dead-lettered again.
	if !d.queue.isTask || job == nil || job.has("dead-letter") {
		return 0, nil
	}
	policy, err := d.client.policy(ctx, d.job.Queue)
	// The worker names each delay, which overrules a default limit on the server.
	switch named := cmp.Or(job.text("backoff"), policy.text("backoff"), job.text("default-backoff")); {
	case !job.has("backoff") && d.queue.settings.backoff != nil:
		backoff = d.queue.settings.backoff
	case named != "" && named != "default":
		bounds := strings.Split(named, "..")
		backoff = &[2]time.Duration{parseDuration(bounds[0]), parseDuration(bounds[len(bounds)-1])}
	case named == "" && !job.has("max-deliveries") && err == nil:
		backoff = &defaultBackoff
	}
	hasLimit, hasDefault := job.has("max-deliveries"), job.has("default-max-deliveries")
	isStated := hasLimit && job.number("max-deliveries") != earlierAttempts || d.hasOwnOptions() && (hasLimit || !hasDefault)
	attempts, isDeclared := d.queue.declaredAttempts()
	if isStated || !isDeclared && (hasLimit || err != nil || policy.has("max-deliveries")) {
		return 0, backoff
	}
	if !isDeclared && hasDefault {
		attempts = int(job.number("default-max-deliveries"))
	}
	return attempts, backoff
}

func (q *queue) declaredAttempts() (attempts int, isDeclared bool) {
	switch task := &q.settings; {
	case task.lease != nil && *task.lease == 0:
		return 1, true
	case task.maxAttempts != nil:
		return *task.maxAttempts, true
	}
	return defaultAttempts, false
}

// hasAttemptLeft reports false for a job from another producer whose last attempt has ended with its worker.
func (d *delivery) hasAttemptLeft() bool {
	if declared, _ := d.queue.declaredAttempts(); declared == 0 || d.job.Attempt <= declared {
		return true
	}
	attempts, _ := d.limits(d.reporting)
	return attempts == 0 || d.job.Attempt <= attempts
}

// isLastAttempt reports whether the job with this reply of SHOW is dead-lettered after one more failure.
func (d *delivery) isLastAttempt(ctx context.Context, job fields) bool {
	limit, _ := d.maxAttemptsOf(ctx, job)
	return limit > 0 && d.job.Attempt >= limit
}

func (d *delivery) askForMaxAttempts(ctx context.Context) (int, error) {
	if runsAtMostOnce(d.job.ID) {
		return 1, nil
	}
	ctx, cancel := context.WithTimeout(ctx, defaultEnqueueTimeout)
	defer cancel()
	reply, _, err := d.persist(ctx, "SHOW", nil)
	if err != nil {
		return 0, err
	}
	if job := fieldsOf(reply); job != nil && !hasEnded(job) {
		return d.maxAttemptsOf(ctx, job)
	}
	return 0, fmt.Errorf("disque: job %s: %w", d.job.ID, ErrLeaseLost)
}

// maxAttemptsOf returns the lower of the limits that the server and the worker apply, or 0 if neither has one.
func (d *delivery) maxAttemptsOf(ctx context.Context, job fields) (attempts int, err error) {
	if job.has("dead-letter") {
		return 0, nil
	}
	ofWorker, _ := d.limitsOf(ctx, job)
	ofServer := int(job.number("max-deliveries"))
	if !job.has("max-deliveries") {
		var policy policy
		policy, err = d.client.policy(ctx, d.job.Queue)
		ofServer, _ = strconv.Atoi(policy.text("max-deliveries"))
	}
	if ofWorker == 0 || ofServer == 0 {
		return max(ofWorker, ofServer), err
	}
	return min(ofWorker, ofServer), err
}

// hasOwnOptions reports whether the job's producer has chosen its options, even if they look like defaults.
func (d *delivery) hasOwnOptions() bool { return d.job.Attributes[ownOptions] == "own" }
