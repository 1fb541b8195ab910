package disque_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"disque"
)

type Mail struct {
	To string `json:"to"`
}

func Example() {
	welcome := disque.NewTask[Mail, string]("welcome", disque.MaxAttempts(3))

	client, err := disque.Open(os.Getenv("DISQUE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	// The worker is usually another process, whose context comes from signal.NotifyContext.
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	worker := disque.NewWorker(client, disque.Concurrency(10))
	welcome.Handle(worker, func(ctx context.Context, mail Mail) (string, error) {
		return "sent to " + mail.To, nil
	})
	running.Go(func() {
		if err := worker.Run(ctx); err != nil {
			log.Fatal(err)
		}
	})

	handle, err := welcome.Enqueue(ctx, client, Mail{To: "bob"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(handle.Result(ctx))
	// Output: sent to bob <nil>
}

func ExampleGiveUp() {
	send := disque.NewTask[Mail, struct{}]("send")

	client, err := disque.Open(os.Getenv("DISQUE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	worker := disque.NewWorker(client)
	send.Handle(worker, func(ctx context.Context, mail Mail) (struct{}, error) {
		if !strings.Contains(mail.To, "@") {
			return struct{}{}, disque.GiveUp(fmt.Errorf("%q is no address", mail.To))
		}
		return struct{}{}, nil
	})
	running.Go(func() {
		if err := worker.Run(ctx); err != nil {
			log.Fatal(err)
		}
	})

	handle, err := send.Enqueue(ctx, client, Mail{To: "bob"})
	if err != nil {
		log.Fatal(err)
	}
	_, err = handle.Result(ctx)
	if failure, ok := errors.AsType[*disque.FailedError](err); ok {
		fmt.Println(failure.State, "-", failure.Reason)
	}
	// Output: failed - "bob" is no address
}

func ExampleHandle_Cancel() {
	remind := disque.NewTask[Mail, struct{}]("remind")

	client, err := disque.Open(os.Getenv("DISQUE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx := context.Background()
	handle, err := remind.Enqueue(ctx, client, Mail{To: "bob"}, disque.Delay(time.Hour))
	if err != nil {
		log.Fatal(err)
	}
	// Any process that has the ID can find the job.
	fmt.Println(remind.Find(client, handle.ID()).Cancel(ctx))
	// Output: true <nil>
}

func ExampleWorker_HandleRaw() {
	client, err := disque.Open(os.Getenv("DISQUE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	if _, err := client.Do(ctx, "ADDJOB", "lines", "any,format", 2*time.Second); err != nil {
		log.Fatal(err)
	}

	worker := disque.NewWorker(client)
	worker.Use(func(ctx context.Context, job *disque.Job, next func(context.Context) error) error {
		fmt.Println("attempt", job.Attempt, "in", job.Queue)
		return next(ctx)
	})
	worker.HandleRaw("lines", func(ctx context.Context, job *disque.Job) ([]byte, error) {
		fmt.Printf("%s\n", job.Body)
		stop()
		return nil, nil
	})
	fmt.Println(worker.Run(ctx))
	// Output:
	// attempt 1 in lines
	// any,format
	// <nil>
}
