package disque

import (
	"context"
	"encoding/json/jsontext"
	"fmt"
	"testing"
)

type oldMail struct {
	To string `json:"to"`
}

func recipient(_ context.Context, mail oldMail) (string, error) { return mail.To, nil }

func TestAJobThatAWorkerDoesNotUnderstandWaitsForANewerOne(t *testing.T) {
	s := newStage(t)
	serve(s, NewTask[oldMail, string]("mail"), recipient)
	for want, data := range map[string]map[string]any{
		`unexpected field "copy"`: {"to": "a", "copy": "b"},
		"cannot unmarshal number": {"to": 7},
	} {
		job := enqueue(s, NewTask[map[string]any, string]("mail"), data)
		var shown fields
		eventually(t, "the job is snoozed", func() bool {
			shown = fieldsOf(s.server.ask("SHOW", job.ID()))
			return shown.has("last-error")
		})
		checkContains(t, shown.text("last-error"), want)
		check(t, "its start", waitingSince.MatchString(shown.text("last-error")), true)
		check(t, "failures", shown.number("nacks"), 0)
	}
}

func TestAJobWithAnUnknownFieldIsDeadLetteredAfterTheDeployWindow(t *testing.T) {
	s := newStage(t)
	task := NewTask[oldMail, string]("mail")
	id := text(s.server.ask("ADDJOB", "mail", `{"to":"a","copy":"b"}  `, 0, "KEEP", 60))
	s.server.ask("GETJOB", "FROM", "mail")
	s.server.ask("NACK", id, "NOCOUNT", "REASON", "NeedsNewerWorker: since 2020-01-01T00:00:00Z: earlier")
	serve(s, task, recipient)
	_, err := task.Find(s.client, id).Result(s.ctx)
	checkContains(t, err, `unexpected field "copy"`)
}

func TestAnUnknownFieldIsNoObstacleIfNobodyReliesOnIt(t *testing.T) {
	s := newStage(t)
	task := NewTask[oldMail, string]("mail")
	serve(s, task, recipient)
	for _, body := range []string{`{"to":"a","copy":"b"}`, `{"to":"a","copy":"b","$disque.unset":["copy"]}  `} {
		result, err := task.Find(s.client, text(s.server.ask("ADDJOB", "mail", body, 0, "KEEP", 60))).Result(s.ctx)
		check(t, body, fmt.Sprint(result, err), "a<nil>")
	}

	type openMail struct {
		To   string         `json:"to"`
		Rest jsontext.Value `json:",embed"`
	}
	serve(s, NewTask[openMail, string]("open"), func(_ context.Context, mail openMail) (string, error) { return mail.To, nil })
	job := enqueue(s, NewTask[map[string]string, string]("open"), map[string]string{"to": "a", "copy": "b"})
	check(t, "a type that takes other fields", must(job.Result(s.ctx)), "a")
}
