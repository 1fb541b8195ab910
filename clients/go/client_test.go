package disque

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

func TestAddresses(t *testing.T) {
	for text, want := range map[string]string{
		"localhost":                        "{[localhost:7711]   false}",
		"a:1, b,[::1],[::2]:2":             "{[a:1 b:7711 [::1]:7711 [::2]:2]   false}",
		"disques://me:p%40ss@a,b/":         "{[a:7711 b:7711] me p@ss true}",
		"redis://:50%,a@b@c":               "{[c:7711]  50%,a@b false}",
		"disque://:a?b=c#d/e==@f":          "{[f:7711]  a?b=c#d/e== false}",
		"disque://secret@a;disque://b:2":   "{[a:7711 b:2]  secret false}",
		"disque://me:secret@a, disque://b": "{[a:7711 b:7711] me secret false}",
	} {
		check(t, text, fmt.Sprint(must(parseAddress(text))), want)
	}
	for _, text := range []string{"", "disque://", "a,,b", "a:0", "a:65536", "a:secret", "http://a", "http://me:secret@a", "a?password=secret"} {
		if _, err := Open(text); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v", text, err)
		}
	}
}

func TestARequestForTLSThatIsNotUnderstoodIsRefused(t *testing.T) {
	for _, text := range []string{
		"redis://:secret@a?ssl=true", "a:1/?tls", "a:1,password=secret,ssl=True", "disque://a?password=b@secret",
		"disque://:secret@a?tls_ca=ca@b", "disque://a disques://:secret@b", "disque://a,REDISS://:secret@b",
	} {
		_, err := Open(text)
		if message := fmt.Sprint(err); !strings.Contains(message, "disques://") || strings.Contains(message, "secret") {
			t.Errorf("%q: got %v", text, err)
		}
	}
}

func TestBadInputIsAnErrorBeforeAnythingIsSent(t *testing.T) {
	s := newStage(t)
	add := func(task *Task[any, any], data any, options ...Option) error {
		_, err := task.Enqueue(s.ctx, s.client, data, options...)
		return err
	}
	run := func(setUp func(*Worker), options ...Option) error {
		worker := NewWorker(s.client, options...)
		setUp(worker)
		return worker.Run(s.ctx)
	}
	task, one := NewTask[any, any]("task"), func(w *Worker) { echo.Handle(w, repeat) }
	_, manyErr := echo.EnqueueMany(s.ctx, s.client, []string{"a"}, Key("k"))
	_, doErr := s.client.Do(s.ctx, "ADDJOB", "q", struct{}{}, 0)
	_, openErr := Open("localhost", Grace(0))
	for want, err := range map[string]error{
		"the name of a task is empty":         add(NewTask[any, any](""), 1),
		"Lease: -1s is negative":              add(NewTask[any, any]("task", Lease(-time.Second)), 1),
		"TTL: 60ns is below a millisecond":    add(task, 1, TTL(60)),
		"Backoff: 1m0s exceeds 1s":            add(task, 1, Backoff(time.Minute, time.Second)),
		"Key: it is empty":                    add(task, 1, Key("")),
		"need a Key":                          add(task, 1, Replace()),
		"TimeLimit is no option of one job":   add(task, 1, TimeLimit(time.Second)),
		"must come from":                      add(task, 1, Option{}),
		"unsupported value: NaN":              add(task, math.NaN()),
		"unsupported type: chan int":          add(task, make(chan int)),
		"EnqueueMany takes no Key":            manyErr,
		"has the type struct {}":              doErr,
		"Grace is no option of a client":      openErr,
		"the worker has no function":          run(func(*Worker) {}),
		"echo has two functions":              run(func(w *Worker) { one(w); one(w) }),
		"the function for echo is nil":        run(func(w *Worker) { echo.Handle(w, nil) }),
		"the name of a queue is empty":        run(func(w *Worker) { w.HandleRaw("", nil) }),
		"a middleware is nil":                 run(func(w *Worker) { one(w); w.Use(nil) }),
		"Concurrency: 0 is below 1":           run(one, Concurrency(0)),
		"Grace: 30ns is below a millisecond":  run(one, Grace(30)),
		"MaxAttempts: -1 is negative":         run(func(w *Worker) { NewTask[string, string]("a", MaxAttempts(-1)).Handle(w, repeat) }),
		"MaxAttempts is no option of a worke": run(one, MaxAttempts(1)),
		"Partition needs a task with":         add(task, 1, Partition("a")),
		"has 0 bytes, not 1 to 128":           add(task, 1, Partition("")),
		"has 129 bytes":                       add(task, 1, Partition(strings.Repeat(".", 43))),
		"contains a wildcard":                 add(NewTask[any, any]("a.*", Partitioned()), 1),
		"Cron is no option of one job":        add(task, 1, Cron("@daily")),
		"a/b is a partition of the task a": run(func(w *Worker) {
			NewTask[string, string]("a", Partitioned()).Handle(w, repeat)
			NewTask[string, string]("a/b").Handle(w, repeat)
		}),
		"needs either Cron or Every":     run(func(w *Worker) { one(w); echo.Schedule(w, "") }),
		"either Cron or Every":           run(func(w *Worker) { one(w); echo.Schedule(w, "", Cron("@daily"), Every(time.Hour)) }),
		"Every: 60ns is below":           run(func(w *Worker) { one(w); echo.Schedule(w, "", Every(60)) }),
		"is not one, all or skip":        run(func(w *Worker) { one(w); echo.Schedule(w, "", Missed("none")) }),
		"Key is no option of a schedule": run(func(w *Worker) { one(w); echo.Schedule(w, "", Key("k")) }),
		"a different ScheduleName": run(func(w *Worker) {
			one(w)
			echo.Schedule(w, "a", Cron("@daily"))
			echo.Schedule(w, "b", Cron("@hourly"))
		}),
		"task has a schedule, but no function": run(func(w *Worker) { one(w); task.Schedule(w, 1, Cron("@daily")) }),
		"the hook for echo is nil":             run(func(w *Worker) { one(w); echo.OnFinalFailure(w, nil) }),
		"task has a hook, but no function": run(func(w *Worker) {
			one(w)
			task.OnFinalFailure(w, func(context.Context, any, error) error { return nil })
		}),
	} {
		checkContains(t, err, want)
	}
	check(t, "connections", s.connections(), 0)
}

func TestOptionsWinOverThePolicyAndThatOverTheDefaults(t *testing.T) {
	s := newStage(t)
	s.server.ask("QCONF", "SET", "ruled", "retry", "2m", "ttl", "36h", "keep", "10m", "max-deliveries", 7)
	ruled := NewTask[string, string]("ruled")
	for want, job := range map[string]*Handle[string]{
		"60 none 3600 14": enqueue(s, echo, ""),
		"60 none 60 14":   enqueue(s, echo, "", Delay(2*time.Hour), Keep(time.Minute)),
		"60 3 3600 14":    enqueue(s, echo, "", Delay(2*time.Hour), TTL(time.Hour)),
		"60 7 3600 14":    enqueue(s, echo, "", Delay(2*time.Hour), TTL(5*time.Hour)),
		"30 0 3600 14":    enqueue(s, echo, "", TTL(5*time.Minute)),
		"30 2 3600 14":    enqueue(s, echo, "", Delay(2*time.Hour), TTL(5*time.Minute)),
		"60 4 3600 14":    enqueue(s, echo, "", At(time.Now().Add(3*time.Hour)), TTL(time.Hour)),
		"120 36 600 14":   enqueue(s, ruled, ""),
		"9 2 30 3":        enqueue(s, ruled, "", Lease(9*time.Second), TTL(2*time.Hour), Keep(30*time.Second), MaxAttempts(3)),
	} {
		shown := s.server.show(job.ID())
		var hours any = math.Round(float64(shown.number("ttl")) / 3600)
		if shown.number("ttl") > 1<<30 {
			hours = "none"
		}
		check(t, "lease, hours of TTL, keep and attempts", fmt.Sprintf("%v %v %v %v", shown["retry"], hours, shown["keep"], cmp.Or(shown.number("max-deliveries"), shown.number("default-max-deliveries"))), want)
	}

	options := []Option{Key("k"), Window(time.Hour), Priority(-3), Group("g"), Replicate(1), Sync(), Backoff(time.Second, time.Minute)}
	first := enqueue(s, echo, "a", options...)
	shown := s.server.show(first.ID())
	check(t, "options", fmt.Sprintln(shown["key"], shown["window"], shown["priority"], shown["group"], shown["backoff"]), "k 3600 -3 g 1s..1m\n")
	check(t, "a known key", enqueue(s, echo, "b", Key("k")).ID(), first.ID())
	check(t, "Replace", s.server.show(enqueue(s, echo, "c", Key("k"), Replace()).ID()).text("body"), `"c"`)
	_, err := echo.Enqueue(s.ctx, s.client, "", Replicate(2), EnqueueTimeout(time.Second))
	check(t, "NOREPL", hasCode(err, "NOREPL"), true)
}

func TestALostReplyIsResentOnlyWhereThatAddsNoSecondJob(t *testing.T) {
	var toLose atomic.Int32
	s, commands := newProxiedStage(t, func(reply string) bool { return !strings.Contains(reply, "D-") || toLose.Add(-1) < 0 })
	for queue, test := range map[string]struct {
		options          []Option
		losses, sendings int
		want             error
	}{
		"generated":    {nil, 2, 3, nil},
		"own":          {[]Option{Key("k")}, 1, 1, ErrReplyLost},
		"window":       {[]Option{Key("k"), Window(time.Hour)}, 1, 2, nil},
		"always":       {nil, 9, 3, ErrReplyLost},
		"at-most-once": {[]Option{Lease(0)}, 1, 1, ErrReplyLost},
		"short-keep":   {[]Option{Keep(5 * time.Second)}, 1, 1, ErrReplyLost},
	} {
		toLose.Store(int32(test.losses))
		_, err := NewTask[int, int](queue, test.options...).Enqueue(s.ctx, s.client, 1)
		check(t, fmt.Sprint(queue, ": ", err), errors.Is(err, test.want) && !errors.Is(err, ErrUnreachable), true)
		check(t, queue+": jobs", s.server.ask("QLEN", queue), any(int64(1)))
		sendings := regexp.MustCompile(`ADDJOBS?\r\n\$\d+\r\n`+queue+`\r\n[^*]*`).FindAllString(commands.String(), -1)
		check(t, queue+": sendings", len(sendings), test.sendings)
		for index, sending := range sendings {
			if queue == "generated" {
				check(t, "WITHSTATE", strings.Contains(sending, "WITHSTATE"), index > 0)
				checkContains(t, sending, "$30\r\ndisque-resend:")
			}
		}
	}
}

func TestACallWithoutAClusterFailsAndLaterOnesRecover(t *testing.T) {
	s := newStage(t)
	enqueue(s, echo, "a")
	s.server.kill()
	// Calls fail at once only for a while after a failure, and a busy machine can miss that time.
	eventually(t, "a call fails at once after another has failed", func() bool {
		ctx, cancel := context.WithTimeout(s.ctx, patience/6)
		defer cancel()
		for _, timeout := range []time.Duration{200 * time.Millisecond, time.Hour} {
			_, err := echo.Enqueue(ctx, s.client, "b", EnqueueTimeout(timeout))
			check(t, fmt.Sprint(err), errors.Is(err, ErrUnreachable) && !errors.Is(err, ErrReplyLost), true)
		}
		return ctx.Err() == nil
	})
	s.server.start()
	eventually(t, "an enqueue succeeds", func() bool { _, err := echo.Enqueue(s.ctx, s.client, "c"); return err == nil })
	s.server.freeze()
	_, err := echo.Enqueue(s.ctx, s.client, "d", EnqueueTimeout(time.Second))
	check(t, fmt.Sprint(err), errors.Is(err, ErrReplyLost) && !errors.Is(err, ErrUnreachable), true)
}

func TestTheRefusalsOfAllNodesTakeOneLine(t *testing.T) {
	nodes := []string{"127.0.0.1:" + freePort(), "127.0.0.1:" + freePort()}
	client := must(Open(strings.Join(nodes, ",")))
	defer client.Close()
	_, err := client.dialer.dialMaster(nodes[0])
	check(t, "the cause", errors.Is(err, syscall.ECONNREFUSED), true)
	check(t, "line breaks", strings.Count(fmt.Sprint(err), "\n"), 0)
	for _, node := range nodes {
		checkContains(t, err, node)
	}
}

func TestNOREPLMeansThatNoJobStays(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3, "", nil)
	master, others := splitMaster(nodes)
	s := stageAt(t, master, master.address)
	must(s.client.Do(s.ctx, "PING"))
	others[0].freeze()
	// On a busy machine, the reply may come too late.
	queue := "q"
	eventually(t, "a job is refused", func() bool {
		queue += "q"
		_, err := NewTask[int, int](queue).Enqueue(s.ctx, s.client, 1, Replicate(3), EnqueueTimeout(1400*time.Millisecond))
		return hasCode(err, "NOREPL") && !errors.Is(err, ErrReplyLost)
	})
	for _, node := range []*server{master, others[1]} {
		eventually(t, "no job is left", func() bool {
			return len(list(item(node.ask("JSCAN", "BUSYLOOP", "QUEUE", queue, "STATE", "queued", "STATE", "active"), 1))) == 0
		})
	}
}

func TestABurstOfCallsSharesFewConnections(t *testing.T) {
	s := newStage(t)
	var calls sync.WaitGroup
	for range 1000 {
		calls.Go(func() { must(echo.Enqueue(s.ctx, s.client, "a")) })
	}
	calls.Wait()
	check(t, "jobs", s.server.ask("QLEN", "echo"), any(int64(1000)))
	check(t, "few connections", s.connections() <= cap(s.client.producers)+1, true)
}

func TestTheConnectionsOfABurstAreClosedAfterIt(t *testing.T) {
	s := newStage(t)
	const count = maxIdle + 50
	var calls sync.WaitGroup
	for range count {
		calls.Go(func() { must(s.client.Do(s.ctx, "GETJOB", "FROM", "burst")) })
	}
	eventually(t, "the calls wait", func() bool { return fieldsOf(s.server.ask("QSTAT", "burst")).number("blocked") == count })
	must(NewTask[int, int]("burst").EnqueueMany(s.ctx, s.client, make([]int, count)))
	calls.Wait()
	eventually(t, "the surplus is closed", func() bool { return s.connections() <= maxIdle })
}

func TestErrorsAboutAKeyNameTheirRemedy(t *testing.T) {
	s, _ := newProxiedStage(t, func(reply string) bool { return !strings.HasSuffix(reply, "new\r\n") })
	_, err := echo.Enqueue(s.ctx, s.client, "a", Key("k"))
	check(t, "the reply is lost", errors.Is(err, ErrReplyLost), true)
	checkContains(t, err, "With a Key and a Window, it is safe")
	s.server.ask("GETJOB", "FROM", "echo")
	_, err = echo.Enqueue(s.ctx, s.client, "b", Key("k"), Replace(), Window(time.Minute))
	checkContains(t, err, "Send it again after that job or its window has ended")
}

func TestRefusalsEndCallsAndRun(t *testing.T) {
	t.Parallel()
	node := startCluster(t, 1, "right", nil)[0]
	node.ask("ACL", "SETUSER", "web", "on", ">web", "~*", "+@connection", "+@produce")
	for credentials, code := range map[string]string{":wrong@": "ERR", "web:wrong@": "WRONGPASS", "": "NOAUTH", "web:web@": "NOPERM"} {
		s := stageAt(t, node, credentials+node.address)
		_, ended := serve(s, echo, repeat)
		err := receive(t, ended)
		check(t, fmt.Sprint("Run: ", err), hasCode(err, code), true)
		if code == "NOAUTH" {
			checkContains(t, err, "Put the login into the URL")
		}
		_, err = echo.Enqueue(s.ctx, s.client, "a")
		check(t, fmt.Sprint("Enqueue: ", err), hasCode(err, code), code != "NOPERM")
	}
	s := stageAt(t, node, "right@"+node.address)
	node.ask("PAUSE", "echo", "in")
	_, err := echo.Enqueue(s.ctx, s.client, "a")
	check(t, "PAUSED", hasCode(err, "PAUSED"), true)
	_, ended := serve(s, echo, repeat)
	node.awaitBlockedWorker("echo")
	s.client.Close()
	check(t, "Run", errors.Is(receive(t, ended), ErrClosed), true)
	_, err = echo.Enqueue(s.ctx, s.client, "a")
	check(t, "Enqueue", err, ErrClosed)
}

func splitMaster(nodes []*server) (master *server, others []*server) {
	id := fieldsOf(nodes[0].ask("SENTINEL", "MASTER", "disque")).text("runid")
	at := slices.IndexFunc(nodes, func(node *server) bool { return node.ask("CLUSTER", "MYID") == id })
	return nodes[at], slices.Delete(slices.Clone(nodes), at, at+1)
}

func TestAUserWithTLSWorksThroughAFailover(t *testing.T) {
	certificate := func(name string) string { return must(filepath.Abs("../../tests/tls/" + name)) }
	for name, fault := range map[string]func(*server){"killed": (*server).kill, "frozen": (*server).freeze} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			master, others := splitMaster(startCluster(t, 3, "operator", func() []string {
				return []string{"--tls-cert-file", certificate("server.crt"), "--tls-key-file", certificate("server.key"),
					"--tls-auth-clients", "no", "--tls-port", freePort()}
			}))
			for _, node := range append(others, master) {
				node.ask("ACL", "SETUSER", "app", "on", ">p@ss", "~shop:*", "+@connection", "+@consume", "+@produce", "+@inspect")
			}
			config := &tls.Config{RootCAs: x509.NewCertPool()}
			config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(certificate("authority.crt"))))
			address := "disques://app:p%40ss@127.0.0.1:" + master.arguments[len(master.arguments)-1]
			s := stageAt(t, master, address, TLS(config), QueuePrefix("shop:"))
			started, release := make(chan string, 9), make(chan struct{})
			serve(s, echo, func(_ context.Context, text string) (string, error) {
				started <- text
				<-release
				return text, nil
			})
			before := enqueue(s, echo, "before")
			receive(t, started)
			fault(master)
			after := enqueue(s, echo, "after", EnqueueTimeout(patience))
			close(release)
			check(t, "results", must(before.Result(s.ctx))+must(after.Result(s.ctx)), "beforeafter")
		})
	}
}

func TestAHandleFindsItsJobAtAnyNode(t *testing.T) {
	t.Parallel()
	master, others := splitMaster(startCluster(t, 3, "", nil))
	s := stageAt(t, master, master.address)
	for _, replicas := range []int{1, 3} {
		job := echo.Find(s.client, text(others[0].ask("ADDJOB", "echo", "1", 0, "REPLICATE", replicas, "KEEP", 60)))
		check(t, "queued", must(job.Status(s.ctx)).State, Waiting)
		others[0].ask("GETJOB", "FROM", "echo")
		check(t, "fetched", must(job.Status(s.ctx)).State, Running)
		check(t, "Cancel", must(job.Cancel(s.ctx)), true)
		awaitState(s, job, Cancelled)
	}
}

func TestAHandleReportsEveryEnd(t *testing.T) {
	s := newStage(t)
	task := NewTask[string, any]("task", MaxAttempts(1))
	var isFixed atomic.Bool
	serve(s, task, func(_ context.Context, kind string) (any, error) {
		if kind == "fail" && !isFixed.Load() {
			return nil, errors.New("down")
		}
		return map[string]any{"fail": "fixed", "large": strings.Repeat("x", maxResultBytes), "NaN": math.NaN()}[kind], nil
	})
	result := func(job *Handle[any]) error { _, err := job.Result(s.ctx); return err }
	for kind, want := range map[string]string{"large": "the limit is 65536", "NaN": "unsupported value"} {
		err := result(enqueue(s, task, kind))
		check(t, kind, errors.Is(err, ErrNoResult), true)
		checkContains(t, err, want)
	}
	for _, id := range []string{"", "no ID", "D-00000000-000000000000000000000000-0001"} {
		unknown := task.Find(s.client, id)
		check(t, "unknown", errors.Is(result(unknown), ErrResultExpired), true)
		check(t, "status", must(unknown.Status(s.ctx)).State, Unknown)
		check(t, "Cancel", must(unknown.Cancel(s.ctx)), false)
	}
	delayed := enqueue(s, task, "", Delay(time.Hour))
	check(t, "delayed", must(delayed.Status(s.ctx)).State, Delayed)
	for range 2 {
		check(t, "Cancel", must(delayed.Cancel(s.ctx)), true)
	}
	check(t, "cancelled", *result(delayed).(*FailedError), FailedError{delayed.ID(), Cancelled, ""})
	awaitState(s, enqueue(s, NewTask[int, int]("unserved"), 1, TTL(time.Second)), Expired)

	failing := enqueue(s, task, "fail")
	for range 2 {
		check(t, "failed", *result(failing).(*FailedError), FailedError{failing.ID(), Failed, "down"})
		check(t, "Cancel", must(failing.Cancel(s.ctx)), false)
		s.server.ask("PAUSE", "task", "out")
		s.server.ask("ENQUEUE", "IN", "task", "STATE", "dead")
		check(t, "redriven", must(failing.Status(s.ctx)).State, Waiting)
		isFixed.Store(s.server.calls("enqueue") == 2)
		s.server.ask("PAUSE", "task", "none")
	}
	check(t, "after two redrives", must(failing.Result(s.ctx)), any("fixed"))
}

func TestBodiesHaveTheSharedFormat(t *testing.T) {
	s := newStage(t)
	type mail struct {
		To    string `json:"to"`
		Extra any    `json:"extra"`
	}
	task := NewTask[mail, string]("mail")
	serve(s, task, func(_ context.Context, mail mail) (string, error) {
		return fmt.Sprintf("%#v", mail.Extra) + mail.To, nil
	})
	member := `[["q","D-00000000-000000000000000000000000-0001"]]`
	for body, want := range map[string]string{
		`{"to":"<bob>","new":1}`:     "<nil><bob>",
		`null`:                       "<nil>",
		`{"extra":9007199254740993}`: `"9007199254740993"`,
		`{"extra":{"n":true,"$disque.unset":["n"]}}`: `{"n":true}`,
		`{"extra":{"$disque.unset":["other"]}}`:      `"$disque.unset"`,
		`{"$after":[],"$body":{"to":"a"}  }`:         "<nil>a",
		`{"to":"\"$barrier\"","$barrier":true}`:      `<nil>"$barrier"`,
		`{"$barrier":true}`:                          "the result was not stored",
		`{"to":7}`:                                   "failed: the body does not fit the task mail: json: cannot unmarshal number into Go struct field mail.to",
		`{} trailing`:                                "text follows the JSON value",
		``:                                           "it is empty",
		`{"$after":` + member + `,"$body":{"to":"b"}}`:           "<nil>b",
		`{"$after":` + member + `,"$body":{}} only-if-succeeded`: "failed: the outcome of the member",
	} {
		result, err := task.Find(s.client, text(s.server.ask("ADDJOB", "mail", body, 0, "KEEP", 60))).Result(s.ctx)
		checkContains(t, fmt.Sprint(result, err), want)
	}
	reserved := NewTask[map[string]bool, map[string]bool]("reserved")
	serve(s, reserved, func(_ context.Context, data map[string]bool) (map[string]bool, error) { return data, nil })
	check(t, "a reserved shape", must(enqueue(s, reserved, map[string]bool{"$barrier": true}).Result(s.ctx))["$barrier"], true)
}

func TestALargeReplyMayArriveSlowly(t *testing.T) {
	const size = 4 << 20
	s, _ := newProxiedStage(t, func(reply string) bool {
		time.Sleep(2 * (fetchTimeout + silenceLimit) * time.Duration(len(reply)) / size)
		return true
	})
	task := NewTask[string, int]("large")
	// A busy machine can stall one transfer for longer than silenceLimit. The lease then ends, and the job comes again.
	job := enqueue(s, task, strings.Repeat("x", size), EnqueueTimeout(patience), Lease(patience/4))
	serve(s, task, func(_ context.Context, text string) (int, error) { return len(text), nil })
	check(t, "length", must(job.Result(s.ctx)), size)
}

func TestTheFirstLineOfAFailureNamesItsCause(t *testing.T) {
	cause, words := errors.New("locked"), strings.Repeat("word ", 12)
	for want, err := range map[string]error{
		"locked":                            cause,
		"save: locked":                      fmt.Errorf("save: %w", cause),
		"busy (caused by locked)":           fmt.Errorf("busy%.0w", cause),
		words + "locked (caused by locked)": fmt.Errorf("%s%w", words, cause),
		words + words:                       errors.New(words + words),
		"locked\nlocked":                    errors.Join(cause, cause),
	} {
		check(t, "text", describe(err), strings.TrimSpace(want))
	}
	long := describe(errors.New(strings.Repeat("✓", 5000)))
	check(t, "limits", len(long) <= maxReasonBytes && strings.Index(long, "\n") <= maxLineBytes, true)
}

func TestAnyDelayWorks(t *testing.T) {
	s := newStage(t)
	for _, delay := range []time.Duration{-time.Hour, -1, 0, 1 + rand.N(time.Millisecond-1)} {
		check(t, delay.String(), must(enqueue(s, echo, "a", Delay(delay)).Status(s.ctx)).State, Waiting)
	}
}

func TestADeadLetterNamesTheFieldThatDoesNotFit(t *testing.T) {
	s := newStage(t)
	type stop struct {
		Name string    `json:"name"`
		At   time.Time `json:"at"`
	}
	type trip struct {
		Start time.Time `json:"start"`
		Stops []stop    `json:"stops"`
		Photo []byte    `json:"photo"`
	}
	task := NewTask[trip, string]("trip")
	serve(s, task, func(context.Context, trip) (string, error) { return "fits", nil })
	const zoned, naive = `"2027-03-01T08:00:00Z"`, `"2027-03-01T08:00:00"`
	for body, want := range map[string]string{
		`{"start":` + zoned + `}`:                "fits",
		`{"photo":"AA==","start":` + naive + `}`: "the field start: parsing time",
		`{"start":` + zoned + `,"stops":[{"at":` + zoned + `},{"name":"b","at":` + naive + `}]}`: "the field stops.1.at: parsing time",
		`{"photo":"not base64"}`: "field trip.photo of type []uint8: illegal base64",
	} {
		result, err := task.Find(s.client, text(s.server.ask("ADDJOB", "trip", body, 0, "KEEP", 60))).Result(s.ctx)
		checkContains(t, fmt.Sprint(result, err), want)
	}
}
