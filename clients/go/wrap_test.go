package disque

import (
	"context"
	"errors"
	"fmt"
	"testing"
)

func TestMiddlewaresWrapEnqueuesInOrderAndAddAttributes(t *testing.T) {
	t.Parallel()
	var seen []string
	wrap := func(name string) Option {
		return WrapEnqueue(func(ctx context.Context, call *EnqueueCall, next func(context.Context) error) error {
			call.Attributes["path"] += name
			err := next(ctx)
			seen = append(seen, fmt.Sprint(name, " ", call.Queue, " ", call.Count, call.IDs))
			return err
		})
	}
	node := startCluster(t, 1, "", nil)[0]
	s := stageAt(t, node, node.address, wrap("a"), wrap("b"), QueuePrefix("shop:"))
	task := NewTask[int, string]("task", Attribute("path", "/"))
	serve(s, task, func(ctx context.Context, _ int) (string, error) { return fmt.Sprint(JobFrom(ctx).Attributes), nil })

	one := enqueue(s, task, 1, Attribute("own", "1"))
	check(t, "Enqueue", must(one.Result(s.ctx)), "map[own:1 path:/ab]")
	check(t, "calls", fmt.Sprint(seen), fmt.Sprintf("[b shop:task 1 [%[1]s] a shop:task 1 [%[1]s]]", one.ID()))
	many := must(task.EnqueueMany(s.ctx, s.client, []int{1, 2}))
	check(t, "EnqueueMany", must(many[1].Result(s.ctx)), "map[path:/ab]")
	check(t, "its call", seen[3], fmt.Sprintf("a shop:task 2 [%s %s]", many[0].ID(), many[1].ID()))
}

func TestAMiddlewareCannotFeignASuccess(t *testing.T) {
	t.Parallel()
	node := startCluster(t, 1, "", nil)[0]
	node.ask("PAUSE", "paused", "in")
	s := stageAt(t, node, node.address, WrapEnqueue(func(ctx context.Context, call *EnqueueCall, next func(context.Context) error) error {
		switch call.Queue {
		case "refused":
			return errors.New("over quota")
		case "unnamed":
			call.Attributes[""] = "value"
			return next(ctx)
		case "paused":
			next(ctx)
		}
		return nil
	}))
	for queue, want := range map[string]string{
		"refused": "over quota", "unnamed": "an empty name", "paused": "PAUSED", "skipped": "neither called next",
	} {
		_, err := NewTask[int, int](queue).Enqueue(s.ctx, s.client, 1)
		checkContains(t, err, want)
		check(t, "jobs", node.ask("QLEN", queue), any(int64(0)))
	}
}
