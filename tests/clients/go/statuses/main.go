// The Go program of ../../interoperation/test_statuses.py, which describes it.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"disque"
)

var task = disque.NewTask[struct{}, any]("q")

func main() {
	for {
		var url, method, id string
		if _, err := fmt.Scan(&url, &method, &id); err != nil {
			return
		}
		client, err := disque.Open(url)
		if err != nil {
			log.Fatal(err)
		}
		answer, err := call(task.Find(client, id), method)
		if err != nil {
			answer = describe(err)
		}
		client.Close()
		json.NewEncoder(os.Stdout).Encode(answer)
	}
}

func call(handle *disque.Handle[any], method string) (any, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	switch method {
	case "status":
		status, err := handle.Status(ctx)
		return []any{status.State, status.Attempt, orNil(status.Error)}, err
	case "result":
		return handle.Result(ctx)
	}
	return handle.Cancel(ctx)
}

func describe(err error) any {
	if failure, ok := errors.AsType[*disque.FailedError](err); ok {
		return map[string]any{"failed": orNil(failure.Reason)}
	}
	switch {
	case errors.Is(err, disque.ErrResultExpired):
		return "forgotten"
	case strings.Contains(err.Error(), "NOPERM"):
		return "denied"
	}
	return err.Error()
}

func orNil(text string) any {
	if text == "" {
		return nil
	}
	return text
}
