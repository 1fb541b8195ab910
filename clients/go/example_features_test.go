package disque_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"disque"
)

func ExampleTask_Schedule() {
	report := disque.NewTask[string, struct{}]("report")

	client, err := disque.Open(os.Getenv("DISQUE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	worker := disque.NewWorker(client, disque.Concurrency(1))
	report.Handle(worker, func(ctx context.Context, kind string) (struct{}, error) {
		fmt.Println("report:", kind)
		stop()
		return struct{}{}, nil
	})
	report.Schedule(worker, "status", disque.Every(time.Second))
	report.Schedule(worker, "leap day", disque.ScheduleName("leap"), disque.Cron("0 9 29 feb *"), disque.TimeZone("Europe/Berlin"))
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: report: status
}

func ExampleCapture() {
	welcome := disque.NewTask[Mail, struct{}]("welcome")
	// signUp is the code under test.
	signUp := func(ctx context.Context, client *disque.Client, name string) error {
		_, err := welcome.Enqueue(ctx, client, Mail{To: name}, disque.Delay(time.Minute))
		return err
	}

	capture, err := disque.NewCapture()
	if err != nil {
		log.Fatal(err)
	}
	if err := signUp(context.Background(), capture.Client(), "bob"); err != nil {
		log.Fatal(err)
	}
	jobs, err := welcome.Captured(capture)
	if err != nil {
		log.Fatal(err)
	}
	for _, job := range jobs {
		fmt.Println(job.Data.To, "after", job.Delay)
	}
	// Output: bob after 1m0s
}

func ExampleTask_Perform() {
	welcome := disque.NewTask[Mail, string]("welcome")

	capture, err := disque.NewCapture()
	if err != nil {
		log.Fatal(err)
	}
	worker := disque.NewWorker(capture.Client())
	welcome.Handle(worker, func(ctx context.Context, mail Mail) (string, error) {
		job := disque.JobFrom(ctx)
		return fmt.Sprintf("%s, attempt %d: sent to %s", job.ID, job.Attempt, mail.To), nil
	})

	fmt.Println(welcome.Perform(context.Background(), worker, Mail{To: "bob"}, &disque.Job{ID: "job-1", Attempt: 3}))
	// Output: job-1, attempt 3: sent to bob <nil>
}

func ExampleTask_OnFinalFailure() {
	charge := disque.NewTask[int, struct{}]("charge", disque.MaxAttempts(2))

	client, err := disque.Open(os.Getenv("DISQUE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	worker := disque.NewWorker(client)
	charge.Handle(worker, func(ctx context.Context, order int) (struct{}, error) {
		return struct{}{}, errors.New("the card is declined")
	})
	charge.OnFinalFailure(worker, func(ctx context.Context, order int, failure error) error {
		fmt.Printf("order %d has failed in attempt %d: %v\n", order, disque.JobFrom(ctx).Attempt, failure)
		stop()
		return nil
	})

	if _, err := charge.Enqueue(ctx, client, 17); err != nil {
		log.Fatal(err)
	}
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: order 17 has failed in attempt 2: the card is declined
}

func ExampleJob_MaxAttempts() {
	notify := disque.NewTask[Mail, struct{}]("notify", disque.MaxAttempts(2))

	client, err := disque.Open(os.Getenv("DISQUE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	worker := disque.NewWorker(client)
	notify.Handle(worker, func(ctx context.Context, mail Mail) (struct{}, error) {
		job := disque.JobFrom(ctx)
		attempts, err := job.MaxAttempts(ctx)
		if err != nil {
			return struct{}{}, err
		}
		fmt.Println("attempt", job.Attempt, "of", attempts)
		if job.Attempt < attempts {
			return struct{}{}, errors.New("the usual provider is down")
		}
		fmt.Println("using the expensive provider")
		stop()
		return struct{}{}, nil
	})

	if _, err := notify.Enqueue(ctx, client, Mail{To: "bob"}); err != nil {
		log.Fatal(err)
	}
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// attempt 1 of 2
	// attempt 2 of 2
	// using the expensive provider
}

// A trace context travels with the job, in its attributes. The comments have the calls of OpenTelemetry, which write
// and read the attribute traceparent, as the packages for Python and Node.js do.
func ExampleWrapEnqueue() {
	type traceKey struct{}
	invoice := disque.NewTask[int, struct{}]("invoice")

	inject := func(ctx context.Context, call *disque.EnqueueCall, next func(context.Context) error) error {
		// ctx, span := otel.Tracer("shop").Start(ctx, "send "+call.Queue, trace.WithSpanKind(trace.SpanKindProducer))
		// defer span.End()
		// propagation.TraceContext{}.Inject(ctx, propagation.MapCarrier(call.Attributes))
		if parent, ok := ctx.Value(traceKey{}).(string); ok {
			call.Attributes["traceparent"] = parent
		}
		return next(ctx)
	}
	extract := func(ctx context.Context, job *disque.Job, next func(context.Context) error) error {
		// ctx = propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier(job.Attributes))
		// ctx, span := otel.Tracer("shop").Start(ctx, "process "+job.Queue, trace.WithSpanKind(trace.SpanKindConsumer))
		// defer span.End()
		return next(context.WithValue(ctx, traceKey{}, job.Attributes["traceparent"]))
	}

	client, err := disque.Open(os.Getenv("DISQUE_URL"), disque.WrapEnqueue(inject))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	worker := disque.NewWorker(client)
	worker.Use(extract)
	invoice.Handle(worker, func(ctx context.Context, order int) (struct{}, error) {
		fmt.Println(ctx.Value(traceKey{}))
		stop()
		return struct{}{}, nil
	})

	request := context.WithValue(ctx, traceKey{}, "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
	if _, err := invoice.Enqueue(request, client, 17); err != nil {
		log.Fatal(err)
	}
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01
}

func ExamplePartitioned() {
	export := disque.NewTask[int, struct{}]("export", disque.Partitioned())

	client, err := disque.Open(os.Getenv("DISQUE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	// An operator usually sets this once. Each partition gets the rate for itself.
	if _, err := client.Do(ctx, "QCONF", "SET", "export/*", "rate", "30/m"); err != nil {
		log.Fatal(err)
	}
	if _, err := export.Enqueue(ctx, client, 17, disque.Partition("acme.com")); err != nil {
		log.Fatal(err)
	}

	worker := disque.NewWorker(client)
	export.Handle(worker, func(ctx context.Context, order int) (struct{}, error) {
		job := disque.JobFrom(ctx)
		fmt.Println("order", order, "of", job.Partition, "in", job.Queue)
		stop()
		return struct{}{}, nil
	})
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: order 17 of acme.com in export/acme%2Ecom
}
