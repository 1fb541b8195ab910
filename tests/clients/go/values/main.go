// The Go program of ../../values/test_values.py, which describes it. The kinds of value are those of encoding/json.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"math/big"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"time"

	"disque"
)

type (
	arguments[T any] struct {
		Value T `json:"value"`
	}
	user struct {
		ID int `json:"id"`
	}
	camel struct {
		FirstName string `json:"firstName"`
	}
	tree struct {
		Children []tree `json:"children"`
	}
	offer struct {
		Name     string   `json:"name"`
		Currency string   `json:"currency"`
		Tags     []string `json:"tags"`
	}
	patch struct {
		Name string  `json:"name"`
		Note *string `json:"note"`
	}
	sparse struct {
		Name string  `json:"name"`
		Note *string `json:"note,omitempty"`
	}
	payment struct {
		Kind  string `json:"kind"`
		Cents int    `json:"cents"`
	}
	nanoseconds time.Duration
	embedding   struct {
		user
		Name string `json:"name"`
	}
)

var (
	client = must(disque.Open(os.Args[2]))
	worker = disque.NewWorker(client)
	cases  = map[string]func(context.Context) (string, error){}
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func grade(value, expected any) string {
	if reflect.DeepEqual(value, expected) {
		return "exact"
	}
	return fmt.Sprintf("got %#v", value)
}

func row[T any](name string, value T) {
	takes, gives := disque.NewTask[arguments[T], string]("argument: "+name), disque.NewTask[struct{}, T]("result: "+name)
	takes.Handle(worker, func(_ context.Context, data arguments[T]) (string, error) { return grade(data.Value, value), nil })
	gives.Handle(worker, func(context.Context, struct{}) (T, error) { return value, nil })
	cases["argument: "+name] = func(ctx context.Context) (string, error) {
		return must(takes.Enqueue(ctx, client, arguments[T]{value})).Result(ctx)
	}
	cases["result: "+name] = func(ctx context.Context) (string, error) {
		result, err := must(gives.Enqueue(ctx, client, struct{}{})).Result(ctx)
		return grade(result, value), err
	}
}

func declareRows() {
	unset := offer{"a", "EUR", []string{}}
	row("text", `größe ✓ "quoted"`)
	row("text that looks like a marker", ",\"$disque.unset\":[\"a\"] \" \t :")
	row("integer", -7)
	row("large integer", new(big.Int).Lsh(big.NewInt(1), 70))
	row("float", 0.1)
	row("boolean", true)
	row("null", (*int)(nil))
	row("instant", time.Date(2027, 3, 1, 8, 0, 0, 0, time.UTC))
	row("address", netip.MustParseAddr("192.0.2.1"))
	row("enum", "red")
	row("list", []int{1, 2})
	row("tuple", [2]any{json.Number("1"), "a"})
	row("map", map[string]int{"a": 1})
	row("integer keys", map[int]string{1: "a"})
	row[any]("any json", map[string]any{"a": []any{json.Number("1"), nil, map[string]any{"b": "c"}}})
	row("model", user{1})
	row("wider row", user{1})
	row("camel case", camel{"a"})
	row("recursive model", tree{[]tree{{[]tree{}}}})
	row("unset default", map[string]any{"name": "a", "currency": "EUR", "tags": []any{}})
	row("unset default, extra forbidden", unset)
	row("nested unset defaults", map[string][]offer{"a": {unset}})
	row("unset nullable field", patch{Name: "a"})
	row("unset optional field", sparse{Name: "a"})
	row("tagged union", payment{"cash", 5})
	row("embedded struct", embedding{user{1}, "a"})
	row("bytes in base64", []byte{0, 255})
	row("nil slice", []int(nil))
	row("nanoseconds", nanoseconds(1500*time.Millisecond))
	row[any]("large integer in any", json.Number("9007199254740993"))
}

func main() {
	declareRows()
	ctx, output := context.Background(), json.NewEncoder(os.Stdout)
	if os.Args[1] == "work" {
		must(0, output.Encode(slices.Collect(maps.Keys(cases))))
		must(0, worker.Run(ctx))
	}
	var names []string
	must(0, json.NewDecoder(os.Stdin).Decode(&names))
	grades := map[string]string{}
	for _, name := range names {
		if run := cases[name]; run != nil {
			var err error
			if grades[name], err = run(ctx); err != nil {
				grades[name] = err.Error()
			}
		}
	}
	must(0, output.Encode(grades))
}
