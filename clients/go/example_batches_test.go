package disque_test

import (
	"context"
	"fmt"
	"log"
	"os"

	"disque"
)

// Each file is loaded, and then indexed by a successor. The callback waits for both steps.
func ExampleAfter() {
	load, index := disque.NewTask[string, int]("load"), disque.NewTask[string, struct{}]("index")
	total := disque.NewTask[string, struct{}]("total")

	client, err := disque.Open(os.Getenv("DISQUE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	worker := disque.NewWorker(client, disque.Concurrency(1))
	load.Handle(worker, func(ctx context.Context, file string) (int, error) {
		return len(file), index.EnqueueNext(ctx, file)
	})
	index.Handle(worker, func(_ context.Context, file string) (struct{}, error) {
		fmt.Println("indexed", file)
		return struct{}{}, nil
	})
	total.Handle(worker, func(ctx context.Context, title string) (struct{}, error) {
		sum := 0
		for _, member := range load.Members(ctx) {
			rows, err := member.Result(ctx)
			if err != nil {
				return struct{}{}, err
			}
			sum += rows
		}
		fmt.Println(title, sum)
		stop()
		return struct{}{}, nil
	})

	loads, err := load.EnqueueMany(ctx, client, []string{"may.csv", "june.csv"})
	if err != nil {
		log.Fatal(err)
	}
	if _, err := total.Enqueue(ctx, client, "rows:", disque.After(loads...)); err != nil {
		log.Fatal(err)
	}
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// indexed may.csv
	// indexed june.csv
	// rows: 15
}
