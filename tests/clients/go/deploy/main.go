// The program of ../../interoperation/test_last_release_go.py, which also builds it with the package of the last release.
//
//	deploy work VERSION URL          runs the tasks and the schedules, and prints each run
//	deploy produce VERSION URL NAME  enqueues a job in each way, and prints their names once they have the right results
//	deploy add VERSION URL NAME      enqueues one job whose key is NAME, and prints its ID
//
// In the VERSION `new`, the data has the further field `added`.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"disque"
)

type oldOrder struct {
	Name string `json:"name"`
}

type newOrder struct {
	Name  string `json:"name"`
	Added string `json:"added,omitempty"`
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	role, version := os.Args[1], os.Args[2]
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	client := must(disque.Open(os.Args[3]))
	defer client.Close()
	switch {
	case role == "produce":
		produce(ctx, client, os.Args[4])
	case role == "add":
		order := newOrder{os.Args[4], "+"}
		fmt.Println(must(ship[newOrder]().Enqueue(ctx, client, order, disque.Key(order.Name))).ID())
	case version == "new":
		work(ctx, client, version, func(order newOrder) string { return order.Name + order.Added })
	default:
		work(ctx, client, version, func(order oldOrder) string { return order.Name })
	}
}

func ship[Order any]() *disque.Task[Order, string] {
	return disque.NewTask[Order, string]("ship", disque.Partitioned(), disque.Backoff(time.Millisecond, time.Millisecond))
}

func work[Order any](ctx context.Context, client *disque.Client, version string, nameOf func(Order) string) {
	worker := disque.NewWorker(client)
	ship[Order]().Handle(worker, func(ctx context.Context, order Order) (string, error) {
		if job := disque.JobFrom(ctx); job.Attributes["fails"] != "" && job.Attempt == 1 {
			return "", disque.TryAgain(0, nil)
		}
		fmt.Println("job", nameOf(order))
		return nameOf(order), nil
	})
	tick := disque.NewTask[string, struct{}]("tick")
	tick.Handle(worker, func(ctx context.Context, name string) (struct{}, error) {
		fmt.Println(name, disque.JobFrom(ctx).Attributes["due"])
		return struct{}{}, nil
	})
	tick.Schedule(worker, "tick", disque.ScheduleName("kept"), disque.Every(time.Second), disque.Overlap())
	tick.Schedule(worker, "hour", disque.ScheduleName(version), disque.Every(time.Hour))
	must(0, worker.Run(ctx))
}

func produce(ctx context.Context, client *disque.Client, prefix string) {
	task, jobs := ship[oldOrder](), map[string]*disque.Handle[string]{}
	for way, option := range map[string]disque.Option{
		"plain": disque.Priority(0), "key": disque.Key(prefix), "group": disque.Group("g"), "partition": disque.Partition("a.b"),
		"delay": disque.Delay(100 * time.Millisecond), "retry": disque.Attribute("fails", "once"), "größe": disque.Lease(0),
	} {
		jobs[prefix+way] = must(task.Enqueue(ctx, client, oldOrder{prefix + way}, option))
	}
	many := must(task.EnqueueMany(ctx, client, []oldOrder{{prefix + "a"}, {prefix + "b"}}))
	jobs[prefix+"a"], jobs[prefix+"b"] = many[0], many[1]
	for name, job := range jobs {
		if result := must(job.Result(ctx)); result != name {
			log.Fatalf("the job %s has returned %s", name, result)
		}
		fmt.Println(name)
	}
}
