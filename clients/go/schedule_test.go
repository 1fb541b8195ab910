package disque

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"
)

func (s *stage) schedule(name string) fields {
	return fieldsOf(s.server.ask("CRON", "GET", schedulePrefix+name))
}

// reconcile runs one round for a worker.
func (s *stage) reconcile(reconcilers []*reconciler) {
	s.Helper()
	if _, err := reconcileAll(s.ctx, s.client, reconcilers); err != nil {
		s.Fatal(err)
	}
}

// version returns the reconcilers of a worker with a daily schedule for each name.
func (s *stage) version(names ...string) []*reconciler {
	worker := NewWorker(s.client)
	echo.Handle(worker, repeat)
	for _, name := range names {
		echo.Schedule(worker, name, Cron("@daily"), ScheduleName(name))
	}
	return newReconcilers(worker)
}

func TestAScheduleHasItsTimingAndTheOptionsOfItsTask(t *testing.T) {
	s := newStage(t)
	task, ticks := NewTask[string, string]("report", MaxAttempts(2)), make(chan string, 1)
	worker := NewWorker(s.client)
	task.Handle(worker, func(ctx context.Context, kind string) (string, error) {
		select {
		case ticks <- kind + " " + JobFrom(ctx).Attributes["schedule"]:
		default:
		}
		return "", nil
	})
	task.Schedule(worker, "daily", Cron("0 9 29 2 *"), TimeZone("Europe/Berlin"), Missed(MissedSkip), Overlap(), ScheduleName("a"))
	task.Schedule(worker, "each", Cron("0 9 29 2 *"), Missed(MissedAll), ScheduleName("b"))
	task.Schedule(worker, "status", Every(time.Second))
	s.run(worker)
	check(t, "tick", receive(t, ticks), "status disque-task:report")
	daily := s.schedule("report:a")
	check(t, "daily", fmt.Sprintln(daily["schedule"], daily["tz"], daily["missed"], daily["dedup"]), "0 9 29 2 * Europe/Berlin skip <nil>\n")
	checkContains(t, daily, "max-deliveries:2")
	each := s.schedule("report:b")
	check(t, "all ticks", fmt.Sprintln(each["dedup"], each["group"]), "<nil> disque-task:report:b\n")
	check(t, "key", s.schedule("report").text("dedup"), "disque-task:report")
	check(t, "backoffs", fmt.Sprintln(each["default-backoff"], s.schedule("report")["default-backoff"]), "1s..1h 1s..1m\n")
	_, err := NewTask[string, string]("once", Lease(0)).newSchedule("once", "", []Option{Every(time.Hour), Missed(MissedAll)})
	checkContains(t, err, "add Overlap")
}

func TestARefusedScheduleEndsRun(t *testing.T) {
	t.Parallel()
	node := startCluster(t, 1, "", nil)[0]
	node.ask("ACL", "SETUSER", "consumer", "on", ">pw", "~*", "+@connection", "+@consume")
	for address, want := range map[string]string{node.address: "five words", "consumer:pw@" + node.address: "NOPERM"} {
		s := stageAt(t, node, address)
		worker := NewWorker(s.client)
		echo.Handle(worker, repeat)
		echo.Schedule(worker, "a", Cron("* *"))
		err := worker.Run(s.ctx)
		checkContains(t, err, want)
		checkContains(t, err, "in the schedule disque-task:echo")
	}
	s := stageAt(t, node, "consumer:pw@"+node.address)
	job := text(node.ask("ADDJOB", "echo", `"a"`, 0, "KEEP", 60))
	serve(s, echo, repeat)
	eventually(t, "a worker without schedules needs no permission for them", func() bool { return node.show(job).has("ended") })
}

func TestAnUnchangedScheduleIsNotSetAgain(t *testing.T) {
	s, commands := newProxiedStage(t, func(string) bool { return true })
	worker := s.version("a")
	s.reconcile(worker)
	s.reconcile(worker)
	check(t, "SET", strings.Count(commands.String(), "\r\nSET\r\n"), 1)
	s.server.ask("CRON", "SET", schedulePrefix+"echo:a", "@hourly", "QUEUE", "echo", "BODY", "changed")
	s.reconcile(worker)
	check(t, "body", s.schedule("echo:a").text("body"), `"a"`+typedMark)
}

func TestAWorkerWithoutSchedulesCleansUpOnlyAfterGo(t *testing.T) {
	s := newStage(t)
	// afterTheOwnerIsGone runs the rounds of a worker that sees no renewal of the record.
	afterTheOwnerIsGone := func() {
		worker := s.version()
		s.reconcile(worker)
		check(t, "while the owner may run", s.schedule("echo:a") != nil, true)
		worker[0].ownership.unchangedSince = time.Now().Add(-takeOverAfter)
		s.reconcile(worker)
	}
	s.server.ask("CRON", "SET", schedulePrefix+"echo:a", "@daily", "QUEUE", "echo", "BODY", "{}")
	afterTheOwnerIsGone()
	check(t, "without a record", s.schedule("echo:a") != nil, true)

	s.server.ask("ADDJOB", "echo.schedules", `{"owner": "0123", "first_seen": {"0123": 1}}`, 1000, "DEDUP", "owner", "DELAY", 604800, "TTL", 604801)
	afterTheOwnerIsGone()
	check(t, "after another language", s.schedule("echo:a") != nil, true)

	s.reconcile(s.version("a"))
	afterTheOwnerIsGone()
	check(t, "after Go", s.schedule("echo:a") == nil, true)
	check(t, "the record", hasEnded(fieldsOf(s.server.ask("SHOW", "KEY", "echo.schedules", "owner"))) ||
		s.server.ask("SHOW", "KEY", "echo.schedules", "owner") == nil, true)
}

func TestAUserWithoutTheRecordSetsSchedulesAtTheStart(t *testing.T) {
	t.Parallel()
	node := startCluster(t, 1, "", nil)[0]
	node.ask("ACL", "SETUSER", "app", "on", ">pw", "~echo", "~disque-task:echo*", "+@all")
	s := stageAt(t, node, "app:pw@"+node.address)
	s.reconcile(s.version("a"))
	check(t, "schedule", s.schedule("echo:a") != nil, true)
	checkContains(t, s.log.String(), "only when a worker starts")
}
