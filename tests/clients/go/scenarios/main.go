// The application of the kind `go`; ../../faults/scenarios/README.md has its contract. With the argument `produce`, it
// is its producer.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"disque"
)

type order struct {
	Name  string `json:"name"`
	Steps string `json:"steps"`
}

var app struct {
	URL            string
	Slots          int
	Grace          *float64
	QueuePrefix    string   `json:"queue_prefix"`
	EnqueueTimeout *float64 `json:"enqueue_timeout"`
	HasFinalHook   bool     `json:"has_final_hook"`
	Tasks          map[string]map[string]any
	Schedules      []struct {
		Task, Name, Steps string
		Every             float64
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func seconds(value float64) time.Duration { return time.Duration(value * float64(time.Second)) }

func main() {
	must(0, json.Unmarshal([]byte(os.Getenv("SCENARIO_APP")), &app))
	client := must(disque.Open(app.URL, disque.QueuePrefix(app.QueuePrefix)))
	defer client.Close()
	if len(os.Args) == 1 {
		work(client)
		return
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if value, err := call(client, strings.Split(lines.Text(), " ")); err != nil {
			fmt.Printf("error %q\n", err)
		} else {
			fmt.Println("ok", value)
		}
	}
}

func task(name string) *disque.Task[order, any] {
	var options []disque.Option
	for option, value := range app.Tasks[name] {
		switch number, _ := value.(float64); option {
		case "backoff":
			options = append(options, disque.Backoff(seconds(number), seconds(number)))
		case "concurrency":
			options = append(options, disque.Concurrency(int(number)))
		case "lease":
			options = append(options, disque.Lease(seconds(number)))
		case "max_attempts":
			options = append(options, disque.MaxAttempts(int(number)))
		case "partitioned":
			options = append(options, disque.Partitioned())
		case "time_limit":
			options = append(options, disque.TimeLimit(seconds(number)))
		case "retry_on", "give_up_on":
			// A function in Go applies these itself.
		default:
			log.Fatal("there is no option ", option)
		}
	}
	if app.EnqueueTimeout != nil {
		options = append(options, disque.EnqueueTimeout(seconds(*app.EnqueueTimeout)))
	}
	return disque.NewTask[order, any](name, options...)
}

func call(client *disque.Client, words []string) (any, error) {
	ctx := context.Background()
	switch words[0] {
	case "ping":
		return "pong", nil
	case "enqueue":
		handle, err := task(words[1]).Enqueue(ctx, client, order{words[2], words[3]})
		if err != nil {
			return nil, err
		}
		return handle.ID(), nil
	case "cancel":
		isCancelled, err := task(words[1]).Find(client, words[2]).Cancel(ctx)
		return map[bool]int{true: 1}[isCancelled], err
	case "status":
		status, err := task(words[1]).Find(client, words[2]).Status(ctx)
		return status.State, err
	case "await_result":
		ctx, cancel := context.WithTimeout(ctx, seconds(must(strconv.ParseFloat(words[3], 64))))
		defer cancel()
		return task(words[1]).Find(client, words[2]).Result(ctx)
	}
	panic("there is no command " + words[0])
}

func work(client *disque.Client) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	options := []disque.Option{disque.Concurrency(app.Slots)}
	if app.Grace != nil {
		options = append(options, disque.Grace(seconds(*app.Grace)))
	}
	worker := disque.NewWorker(client, options...)
	for name, options := range app.Tasks {
		task(name).Handle(worker, func(ctx context.Context, order order) (any, error) { return nil, run(ctx, order, options) })
		if app.HasFinalHook {
			task(name).OnFinalFailure(worker, func(_ context.Context, order order, _ error) error {
				report("final", order.Name, "-")
				return nil
			})
		}
	}
	for _, each := range app.Schedules {
		timing := []disque.Option{disque.ScheduleName(each.Name), disque.Every(seconds(each.Every))}
		task(each.Task).Schedule(worker, order{each.Name, each.Steps}, timing...)
	}
	report("starting", "worker", "-")
	report("ready", "worker", "-")
	must(0, worker.Run(ctx))
}

func run(ctx context.Context, order order, options map[string]any) error {
	report("started", order.Name, disque.JobFrom(ctx).ID)
	for step := range strings.SplitSeq(order.Steps, ",") {
		err := perform(ctx, order.Name, step)
		if kind, ok := err.(errorKind); ok {
			if only, isListed := options["retry_on"]; options["give_up_on"] == string(kind) || isListed && only != string(kind) {
				return disque.GiveUp(err)
			}
		}
		if err != nil {
			return err
		}
	}
	report("done", order.Name, "-")
	return nil
}

type errorKind string

func (e errorKind) Error() string { return string(e) }

// A wrapper is an error whose message leaves its cause out.
type wrapper struct{ message, cause string }

func (w wrapper) Error() string { return w.message }
func (w wrapper) Unwrap() error { return errorKind("Transient: " + w.cause) }

func perform(ctx context.Context, name, step string) error {
	switch step, value, _ := strings.Cut(step, ":"); step {
	case "ok":
	case "sleep":
		return sleep(ctx, seconds(must(strconv.ParseFloat(value, 64))))
	case "block":
		time.Sleep(seconds(must(strconv.ParseFloat(value, 64))))
	case "hold":
		for _, err := os.Stat(file(name)); err != nil; _, err = os.Stat(file(name)) {
			if err := sleep(ctx, 50*time.Millisecond); err != nil {
				return err
			}
		}
	case "release":
		return os.WriteFile(file(value), nil, 0o644)
	case "crash":
		go func() { panic("the step crash") }()
		select {}
	case "fail":
		return errorKind("Transient")
	case "reject":
		return errorKind("Permanent")
	case "try-again":
		return disque.TryAgain(time.Hour, wrapper{"busy", value})
	case "give-up":
		return disque.GiveUp(wrapper{"no use", value})
	case "wrap":
		return wrapper{"Permanent: cannot insert " + strings.Repeat("column, ", 80) + name, value}
	default:
		log.Fatal("there is no step ", step)
	}
	return nil
}

func sleep(ctx context.Context, duration time.Duration) error {
	select {
	case <-time.After(duration):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func report(word, name, detail string) {
	events := must(os.OpenFile(file("events.log"), os.O_APPEND|os.O_WRONLY, 0))
	defer events.Close()
	must(fmt.Fprintln(events, word, name, os.Getpid(), detail))
}

func file(name string) string { return filepath.Join(os.Getenv("SCENARIO_DIR"), name) }
