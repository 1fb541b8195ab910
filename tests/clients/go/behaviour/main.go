// The Go program of the table of behaviour. ../../behaviour/conftest.py describes it.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"time"

	"disque"
)

const patience = time.Minute

type request struct {
	URL, Method, Queue, ID, Does string
	Keys                         []string
	Options                      struct {
		MaxAttempts        int `json:"max_attempts"`
		Backoff            []time.Duration
		Key                string
		Replace            bool
		Window, Delay, TTL time.Duration
	}
}

type data struct {
	Value any `json:"value"`
}

func main() {
	for input := json.NewDecoder(os.Stdin); ; {
		var next request
		if input.Decode(&next) != nil {
			return
		}
		answer, err := next.answer()
		if err != nil {
			answer = describe(err)
		}
		json.NewEncoder(os.Stdout).Encode(answer)
	}
}

func (r *request) answer() (any, error) {
	client, err := disque.Open(r.URL)
	if err != nil {
		return "invalid", nil
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	task := disque.NewTask[data, any](r.Queue)
	switch {
	case r.Method == "status":
		status, err := task.Find(client, r.ID).Status(ctx)
		return []any{status.State, status.Attempt, orNil(status.Error)}, err
	case r.Method == "result":
		return task.Find(client, r.ID).Result(ctx)
	case r.Method == "cancel":
		return task.Find(client, r.ID).Cancel(ctx)
	case r.Method == "cancel_batch":
		return task.Find(client, r.ID).CancelBatch(ctx)
	case r.Method == "progress":
		status, err := task.Find(client, r.ID).Status(ctx)
		return progressOf(status.Batch), err
	case r.Method == "enqueue_many":
		handles, err := task.EnqueueMany(ctx, client, make([]data, len(r.Keys)), disque.Keys(r.Keys...), disque.EnqueueTimeout(patience))
		var ids []string
		for _, handle := range handles {
			ids = append(ids, handle.ID())
		}
		return ids, err
	case r.Method == "work":
		return r.work(ctx, client)
	case r.Method != "enqueue":
		return "unsupported", nil
	}
	options := append(r.options(), disque.EnqueueTimeout(patience))
	if r.ID != "" {
		options = append(options, disque.After(task.Find(client, r.ID)))
	}
	handle, err := task.Enqueue(ctx, client, data{}, options...)
	if err != nil {
		return nil, err
	}
	return map[string]string{"id": handle.ID()}, nil
}

func progressOf(batch *disque.Batch) []any {
	if batch == nil {
		return nil
	}
	return []any{batch.Total(), batch.Unfinished, batch.Succeeded, batch.Failed, batch.IsPartial}
}

func (r *request) work(ctx context.Context, client *disque.Client) (attempt int, err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	grace := patience
	if r.Does == "outlast" {
		grace = 0
	}
	worker := disque.NewWorker(client, disque.Concurrency(1), disque.Grace(grace))
	disque.NewTask[data, any](r.Queue, r.options()...).Handle(worker, func(ctx context.Context, given data) (any, error) {
		attempt = disque.JobFrom(ctx).Attempt
		stop()
		switch r.Does {
		case "fail":
			return nil, errors.New("broken")
		case "outlast":
			<-ctx.Done()
		}
		return given.Value, nil
	})
	err = worker.Run(ctx)
	return attempt, err
}

func (r *request) options() (options []disque.Option) {
	add := func(isGiven bool, option disque.Option) {
		if isGiven {
			options = append(options, option)
		}
	}
	given := r.Options
	if given.Backoff != nil {
		add(true, disque.Backoff(given.Backoff[0]*time.Second, given.Backoff[1]*time.Second))
	}
	add(given.MaxAttempts > 0, disque.MaxAttempts(given.MaxAttempts))
	add(given.Key != "", disque.Key(given.Key))
	add(given.Replace, disque.Replace())
	add(given.Window > 0, disque.Window(given.Window*time.Second))
	add(given.Delay > 0, disque.Delay(given.Delay*time.Second))
	add(given.TTL > 0, disque.TTL(given.TTL*time.Second))
	return options
}

func describe(err error) string {
	if failure, ok := errors.AsType[*disque.FailedError](err); ok {
		return "failed: " + failure.Reason
	}
	_, isRefusal := errors.AsType[*disque.ServerError](err)
	switch {
	case errors.Is(err, disque.ErrResultExpired):
		return "forgotten"
	case errors.Is(err, disque.ErrReplyLost):
		return "lost"
	case strings.Contains(err.Error(), "NOPERM"):
		return "denied"
	case strings.Contains(err.Error(), "another task"):
		return "invalid"
	case isRefusal:
		return "refused"
	}
	return err.Error()
}

func orNil(text string) any {
	if text == "" {
		return nil
	}
	return text
}
