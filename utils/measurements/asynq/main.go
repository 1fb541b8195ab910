// Enqueues or runs empty tasks with disque or asynq, for ../go_workers.py. Both libraries keep their defaults.
//
//	empty-tasks disque|asynq produce|work ADDRESS TASKS CONCURRENCY
//
// It prints the seconds and the CPU seconds until the last task was enqueued, or had run.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"disque"
	"github.com/hibiken/asynq"
)

type data struct {
	Number int `json:"number"`
}

var (
	ctx                    = context.Background()
	library, role, address = os.Args[1], os.Args[2], os.Args[3]
	tasks, concurrency     = must(strconv.Atoi(os.Args[4])), must(strconv.Atoi(os.Args[5]))
	began                  = time.Now()
	finished               atomic.Int64
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// count ends the program after the last task.
func count() {
	if finished.Add(1) == int64(tasks) {
		var usage syscall.Rusage
		must(0, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
		fmt.Println(time.Since(began).Seconds(), time.Duration(usage.Utime.Nano()+usage.Stime.Nano()).Seconds())
		os.Exit(0)
	}
}

func main() {
	map[string]func(){"disque": withDisque, "asynq": withAsynq}[library]()
}

func withDisque() {
	client, task := must(disque.Open(address)), disque.NewTask[data, struct{}]("empty")
	for number := 0; role == "produce"; number++ {
		must(task.Enqueue(ctx, client, data{number}))
		count()
	}
	worker := disque.NewWorker(client, disque.Concurrency(concurrency))
	task.Handle(worker, func(context.Context, data) (struct{}, error) {
		count()
		return struct{}{}, nil
	})
	must(0, worker.Run(ctx))
}

func withAsynq() {
	server := asynq.RedisClientOpt{Addr: address}
	if role == "produce" {
		for number, client := 0, asynq.NewClient(server); ; number++ {
			must(client.Enqueue(asynq.NewTask("empty", must(json.Marshal(data{number})))))
			count()
		}
	}
	worker := asynq.NewServer(server, asynq.Config{Concurrency: concurrency, LogLevel: asynq.WarnLevel})
	must(0, worker.Run(asynq.HandlerFunc(func(_ context.Context, task *asynq.Task) error {
		defer count()
		return json.Unmarshal(task.Payload(), new(data))
	})))
}
