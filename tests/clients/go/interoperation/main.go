// The Go program of ../../interoperation/test_interoperation.py, which describes it. test_partitions.py and
// test_schedules.py beside that use the roles `partitions` and `schedule`.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"disque"
)

type division struct {
	Dividend float64 `json:"dividend"`
	Divisor  float64 `json:"divisor"`
}

type heading struct {
	Title string `json:"title"`
}

var (
	divide  = disque.NewTask[division, float64]("divide", disque.MaxAttempts(2))
	ping    = disque.NewTask[struct{}, string]("ping")
	nothing = disque.NewTask[struct{}, struct{}]("nothing")
	report  = disque.NewTask[heading, []string]("report")
	perKey  = disque.NewTask[struct{}, []string]("sync", disque.Partitioned())
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx, client := context.Background(), must(disque.Open(os.Args[2]))
	switch os.Args[1] {
	case "work":
		must(0, newWorker(client).Run(ctx))
	case "schedule":
		worker := newWorker(client)
		ping.Schedule(worker, struct{}{}, disque.ScheduleName("go"), disque.Every(time.Second))
		must(0, worker.Run(ctx))
	case "partitions":
		for _, key := range os.Args[3:] {
			seen := must(must(perKey.Enqueue(ctx, client, struct{}{}, disque.Partition(key))).Result(ctx))
			must(0, json.NewEncoder(os.Stdout).Encode(seen))
		}
		return
	}
	good, bad := must(divide.Enqueue(ctx, client, division{1, 10})), must(divide.Enqueue(ctx, client, division{1, 0}))
	reportOn := func(title string, options ...disque.Option) any {
		return outcomeOf(ctx, must(report.Enqueue(ctx, client, heading{title}, options...)))
	}
	withoutResult := must(nothing.Enqueue(ctx, client, struct{}{}))
	must(withoutResult.Result(ctx))
	must(0, json.NewEncoder(os.Stdout).Encode(map[string]any{
		"result":            must(good.Result(ctx)),
		"error":             outcomeOf(ctx, bad),
		"callback":          reportOn("größe ✓", disque.After(good, bad), disque.AlsoAfterFailures()),
		"after a success":   reportOn("all", disque.After(good)),
		"after a failure":   reportOn("all", disque.After(good, bad)),
		"attempts":          must(bad.Status(ctx)).Attempt,
		"without arguments": must(must(ping.Enqueue(ctx, client, struct{}{})).Result(ctx)),
		"without result":    must(disque.NewTask[struct{}, any]("nothing").Find(client, withoutResult.ID()).Result(ctx)),
	}))
}

// outcomeOf returns a job's result, or else the reason of its failure.
func outcomeOf[Result any](ctx context.Context, job *disque.Handle[Result]) any {
	result, err := job.Result(ctx)
	if failure, hasFailed := errors.AsType[*disque.FailedError](err); hasFailed {
		return failure.Reason
	}
	return must(result, err)
}

func newWorker(client *disque.Client) *disque.Worker {
	worker := disque.NewWorker(client)
	divide.Handle(worker, func(_ context.Context, data division) (float64, error) {
		if data.Divisor == 0 {
			return 0, errors.New("the divisor is zero")
		}
		return data.Dividend / data.Divisor, nil
	})
	ping.Handle(worker, func(context.Context, struct{}) (string, error) { return "pong", nil })
	nothing.Handle(worker, func(context.Context, struct{}) (struct{}, error) { return struct{}{}, nil })
	report.Handle(worker, func(ctx context.Context, data heading) ([]string, error) {
		members, lines := divide.Members(ctx), []string{data.Title}
		for _, member := range members {
			lines = append(lines, string(must(member.Status(ctx)).State))
		}
		first, err := members[0].Result(ctx)
		return append(lines, fmt.Sprint(first)), err
	})
	perKey.Handle(worker, func(ctx context.Context, _ struct{}) ([]string, error) {
		return []string{disque.JobFrom(ctx).Partition, disque.JobFrom(ctx).Queue}, nil
	})
	return worker
}
