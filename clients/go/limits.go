package disque

// This file asks the server for the number of attempts that applies to a job.

import (
	"context"
	"fmt"
	"strconv"
)

func (d *delivery) askForMaxAttempts(ctx context.Context) (int, error) {
	if runsAtMostOnce(d.job.ID) {
		return 1, nil
	}
	ctx, cancel := context.WithTimeout(ctx, defaultEnqueueTimeout)
	defer cancel()
	reply, _, err := d.persist(ctx, "SHOW", nil)
	job := fieldsOf(reply)
	switch {
	case err != nil:
		return 0, err
	case job == nil || hasEnded(job):
		return 0, fmt.Errorf("disque: job %s: %w", d.job.ID, ErrLeaseLost)
	case job.has("dead-letter"):
		// A dead letter is never dead-lettered again.
		return 0, nil
	case job.has("delivery-limit"):
		return int(job.number("delivery-limit")), nil
	case job.has("max-deliveries"):
		return int(job.number("max-deliveries")), nil
	}
	// SHOW has the limit that applies only for the jobs of tasks, so that of a plain job may be in its queue's policy.
	rows, err := d.client.ask(ctx, "QCONF", "GET", d.job.Queue)
	if err != nil && !hasCode(err, "NOPERM") {
		return 0, err
	}
	for _, row := range list(rows) {
		if item(row, 0) == "max-deliveries" && item(row, 2) != "default" {
			return strconv.Atoi(text(item(row, 1)))
		}
	}
	return int(job.number("default-max-deliveries")), nil
}
