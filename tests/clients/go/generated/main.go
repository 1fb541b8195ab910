// The Go program of ../../values/test_generated.py, which describes it.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"reflect"
	"slices"
	"strconv"

	"disque"
)

type (
	arguments[T any] struct {
		Value T `json:"value"`
	}
	pair[First, Second any] struct {
		First  First  `json:"first"`
		Second Second `json:"second"`
	}
	blob []byte
)

var (
	ctx    = context.Background()
	role   = os.Args[1]
	client = must(disque.Open(os.Args[2]))
	worker = disque.NewWorker(client)
	cases  []struct{ Values json.RawMessage }
	output = map[string][]string{}
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func declare[T any](number int) {
	var values []T
	must(0, json.Unmarshal(cases[number].Values, &values))
	grade := func(_ context.Context, value T) (string, error) {
		if at := slices.IndexFunc(values, func(each T) bool { return reflect.DeepEqual(each, value) }); at >= 0 {
			return strconv.Itoa(at), nil
		}
		return fmt.Sprintf("got %#v", value), nil
	}
	takesName, bareName, givesName := fmt.Sprint("takes-", number), fmt.Sprint("bare-", number), fmt.Sprint("gives-", number)
	takes, bare := disque.NewTask[arguments[T], string](takesName), disque.NewTask[T, string](bareName)
	gives := disque.NewTask[arguments[int], T](givesName)
	takes.Handle(worker, func(ctx context.Context, data arguments[T]) (string, error) { return grade(ctx, data.Value) })
	bare.Handle(worker, grade)
	gives.Handle(worker, func(_ context.Context, index arguments[int]) (T, error) { return values[index.Value], nil })
	for index, value := range values {
		switch role {
		case "send":
			output[takesName] = append(output[takesName], must(takes.Enqueue(ctx, client, arguments[T]{value})).ID())
			output[bareName] = append(output[bareName], must(bare.Enqueue(ctx, client, value)).ID())
		case "ask":
			result := must(must(gives.Enqueue(ctx, client, arguments[int]{index})).Result(ctx))
			output[givesName] = append(output[givesName], must(grade(ctx, result)))
		}
	}
}

func main() {
	must(0, json.Unmarshal(must(os.ReadFile(os.Args[3])), &cases))
	for number, declare := range types {
		declare(number)
	}
	must(0, json.NewEncoder(os.Stdout).Encode(output))
	if role == "work" {
		must(0, worker.Run(ctx))
	}
}
