package disque

import (
	"context"
	"fmt"
	"testing"
	"time"
)

func (s *stage) schedule(name string) fields {
	return fieldsOf(s.server.ask("CRON", "GET", schedulePrefix+name))
}

func (s *stage) awaitSchedule(name string) {
	s.Helper()
	eventually(s.T, "the schedule "+name+" exists", func() bool { return s.schedule(name) != nil })
}

// runVersion starts a worker with a schedule for each name.
func (s *stage) runVersion(names ...string) (stop func()) {
	worker := NewWorker(s.client)
	echo.Handle(worker, repeat)
	for _, name := range names {
		echo.Schedule(worker, name, Cron("0 9 29 2 *"), ScheduleName(name))
	}
	cancel, ended := s.run(worker)
	return func() {
		cancel()
		check(s.T, "Run", receive(s.T, ended), nil)
	}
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
	check(t, "a frequent schedule's backoff", s.schedule("report").text("default-backoff"), "1s..1m")
	s.server.ask("PAUSE", "report", "out")
	tick := s.server.show(text(s.server.ask("CRON", "RUN", schedulePrefix+"report:b")))
	check(t, "a tick", fmt.Sprintln(tick["body"], tick["task-format"], tick["default-backoff"]), "\"each\" 1 1s..1h\n")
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
	eventually(t, "the worker declares again", func() bool { return node.calls("declare") >= 5 })
	check(t, "its log", s.log.String(), "")
	refusals := 0
	for _, entry := range list(node.ask("ACL", "LOG")) {
		refusals += int(fieldsOf(entry).number("count"))
	}
	check(t, "refusals, one for each worker", refusals, 2)
}

func TestARunningWorkerRestoresItsSchedules(t *testing.T) {
	s := newStage(t)
	s.runVersion("changed", "deleted")
	s.awaitSchedule("echo:deleted")
	s.server.ask("CRON", "SET", schedulePrefix+"echo:changed", "@hourly", "QUEUE", "echo", "BODY", "other")
	s.server.ask("CRON", "DEL", schedulePrefix+"echo:deleted")
	s.awaitSchedule("echo:deleted")
	check(t, "body", s.schedule("echo:changed").text("body"), `"changed"`)
}

func TestTheLaterVersionKeepsItsSchedulesWhenAnOlderWorkerRestarts(t *testing.T) {
	s := newStage(t)
	stopOld := s.runVersion("old")
	s.awaitSchedule("echo:old")
	stopOld()
	s.runVersion("new")
	s.awaitSchedule("echo:new")
	older, commands := stageAt(t, s.server, s.server.address), s.server.calls("declare")
	older.runVersion("old")
	eventually(t, "both have declared again", func() bool { return s.server.calls("declare") >= commands+3 })
	check(t, "the old schedule", s.schedule("echo:old") == nil, true)
	check(t, "the new one", s.schedule("echo:new") != nil, true)
}

func TestAWorkerWithoutSchedulesRemovesTheLastOneOfAnyLanguage(t *testing.T) {
	s := newStage(t)
	s.server.ask("CRON", "DECLARE", "echo", "a", 3, "0 9 29 2 *", "BODY", `"a"`)
	s.server.ask("CRON", "SET", "by-hand", "0 9 29 2 *", "QUEUE", "echo", "BODY", `"b"`)
	s.runVersion()
	eventually(t, "the schedule is removed", func() bool { return s.schedule("echo:a") == nil })
	check(t, "an operator's schedule", s.server.ask("CRON", "GET", "by-hand") != nil, true)
}

func TestSchedulesNeedNoOtherQueueThanThatOfTheirTask(t *testing.T) {
	t.Parallel()
	node := startCluster(t, 1, "", nil)[0]
	node.ask("ACL", "SETUSER", "app", "on", ">pw", "~echo", "~disque-task:echo*", "+@connection", "+@consume", "+cron")
	s := stageAt(t, node, "app:pw@"+node.address)
	s.runVersion("a")
	s.awaitSchedule("echo:a")
	check(t, "log", s.log.String(), "")
}
