package disque

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// A vector is an example of tests/clients/task-format.json.
type vector struct {
	About, Key, Body string
	TaskFormat       int `json:"task_format"`
	Data             fullMail
	Unset            []string
	IsTask           bool `json:"is_task"`
	NeedsNewerWorker bool `json:"needs_newer_worker"`
}

type fullMail struct {
	To string `json:"to"`
	N  int    `json:"n"`
}

type mailWithoutTo struct {
	N int `json:"n"`
}

// runsOrWaits gives a job to a worker that returns its data. It reports whether the job waits for a newer one instead.
func runsOrWaits[Data any](s *stage, queue, body string, options ...any) (data Data, waits bool) {
	s.Helper()
	task := NewTask[Data, Data](queue)
	job := addPlain(s, task, body, options...)
	stop, _ := serve(s, task, func(_ context.Context, data Data) (Data, error) { return data, nil })
	defer stop()
	eventually(s.T, "the worker has decided", func() bool {
		shown := s.server.show(job.ID())
		waits = waitingSince.MatchString(shown.text("last-error"))
		return waits || shown.has("ended")
	})
	if !waits {
		var err error
		data, err = job.Result(s.ctx)
		check(s.T, queue, err, nil)
	}
	return data, waits
}

func TestTheSharedVectorsAreRead(t *testing.T) {
	s := newStage(t)
	var vectors []vector
	check(t, "the file", json.Unmarshal(must(os.ReadFile("../../tests/clients/task-format.json")), &vectors), nil)
	check(t, "it has vectors", len(vectors) > 0, true)
	for index, v := range vectors {
		options := slices.Concat(option("TASKFORMAT", unlessZero(v.TaskFormat)), option("DEDUP", unlessZero(v.Key)))
		data, waits := runsOrWaits[fullMail](s, fmt.Sprint("full", index), v.Body, options...)
		check(t, v.About+": data", data, v.Data)
		check(t, v.About+": waits", waits, v.NeedsNewerWorker)
		_, waits = runsOrWaits[mailWithoutTo](s, fmt.Sprint("without-to", index), v.Body, options...)
		check(t, v.About+": waits for the field to", waits, v.IsTask)
		_, waits = runsOrWaits[oldMail](s, fmt.Sprint("without-n", index), v.Body, options...)
		check(t, v.About+": waits for the field n", waits, v.IsTask && !slices.Contains(v.Unset, "n"))
	}
}

func TestUnfitDataWaitsIfItsJobHasAnyKeyOrALimit(t *testing.T) {
	s := newStage(t)
	for index, options := range [][]any{{"DEDUP", "order-7"}, {"ONCE", "0123456789abcdef"}, {"MAXDELIVERIES", 3}} {
		_, waits := runsOrWaits[oldMail](s, fmt.Sprint("q", index), `{"to":7}`, options...)
		check(t, fmt.Sprint(options), waits, true)
	}
}

func TestEveryJobHasTheMarkerAndPlainJSON(t *testing.T) {
	s, commands := newProxiedStage(t, func(string) bool { return true })
	jobs := slices.Concat(
		must(echo.EnqueueMany(s.ctx, s.client, []string{"a"})),
		must(echo.EnqueueMany(s.ctx, s.client, []string{"a"}, Keys("b"))),
		[]*Handle[string]{
			enqueue(s, echo, "a"), enqueue(s, echo, "a", Key("k")), enqueue(s, echo, "a", Lease(0)),
			enqueue(s, echo, "a", MaxAttempts(5), Lease(5*time.Minute)),
		})
	for _, job := range jobs {
		shown := s.server.show(job.ID())
		check(t, "job", fmt.Sprintln(shown["task-format"], shown["body"], shown["attributes"]), "1 \"a\" <nil>\n")
	}
	check(t, "defaults are sent", strings.Contains(commands.String(), "DEFAULT"), false)
}
