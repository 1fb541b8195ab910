// Outbox is the shop of tests/clients/outbox in Go, with the routes and the tasks of express_app.mjs.
//
//	outbox serve PORT                     the web server
//	outbox work [--only idle] [--grace S] one worker
//	outbox --processes N ...              so many workers, each of which is replaced when it dies
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"disque"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
)

type order struct {
	Name string `json:"name"`
}

type shop struct {
	db     *sql.DB
	pool   *pgxpool.Pool
	worker *disque.Worker
	outbox *disque.Outbox
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	role, arguments := "supervise", os.Args[1:]
	if !strings.HasPrefix(arguments[0], "-") {
		role, arguments = arguments[0], arguments[1:]
	}
	processes, only, grace := flag.Int("processes", 1, ""), flag.String("only", "", ""), flag.Float64("grace", 30, "")
	flag.CommandLine.Parse(arguments)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	switch role {
	case "serve":
		stop()
		log.Fatal(http.ListenAndServe("127.0.0.1:"+flag.Arg(0), open(*grace).routes()))
	case "work":
		open(*grace).work(ctx, *only)
	default:
		supervise(ctx, *processes, arguments)
	}
}

// open uses a single connection, so a sender that kept it while sending would block all transactions.
func open(grace float64) *shop {
	s, url := &shop{}, os.Getenv("DATABASE_URL")
	if os.Getenv("POOLER") != "" {
		url += "&default_query_exec_mode=exec"
	}
	if os.Getenv("KIND") == "go-pq" {
		s.db = must(sql.Open("postgres", strings.TrimSuffix(url, "&default_query_exec_mode=exec")+"&sslmode=disable&binary_parameters=yes"))
		s.db.SetMaxOpenConns(1)
	} else {
		s.pool = must(pgxpool.New(context.Background(), url+"&pool_max_conns=1"))
		s.db = stdlib.OpenDBFromPool(s.pool)
	}
	s.worker = disque.NewWorker(must(disque.Open(os.Getenv("NODES"))), disque.Grace(seconds(grace)))
	if os.Getenv("WITHOUT_OUTBOX") == "" {
		options := []disque.Option{disque.Poll(50 * time.Millisecond)}
		if schema := os.Getenv("SCHEMA"); schema != "" {
			options = append(options, disque.Schema(schema))
		}
		s.outbox = must(disque.NewOutbox(s.worker, s.db, options...))
	}
	return s
}

func (s *shop) work(ctx context.Context, only string) {
	s.worker.HandleRaw("idle", func(context.Context, *disque.Job) ([]byte, error) { return nil, nil })
	if only == "" {
		disque.NewTask[order, struct{}]("ship").Handle(s.worker, func(_ context.Context, order order) (struct{}, error) {
			record("shipped", order.Name)
			return struct{}{}, nil
		})
	}
	record("started", os.Getpid())
	if err := s.worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

func record(name string, line any) {
	file := must(os.OpenFile(filepath.Join(os.Getenv("SHOP"), name), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644))
	defer file.Close()
	must(fmt.Fprintln(file, line))
}

// supervise fails if a worker does not stop cleanly.
func supervise(ctx context.Context, processes int, arguments []string) {
	var workers sync.WaitGroup
	for range processes {
		workers.Go(func() {
			for ctx.Err() == nil {
				worker := exec.CommandContext(ctx, os.Args[0], append([]string{"work"}, arguments...)...)
				worker.Stderr, worker.Cancel = os.Stderr, func() error { return worker.Process.Signal(syscall.SIGTERM) }
				if worker.Run(); worker.ProcessState != nil && worker.ProcessState.ExitCode() > 0 {
					log.Fatal("a worker has failed")
				}
			}
		})
	}
	workers.Wait()
}

func (s *shop) routes() http.Handler {
	routes := http.NewServeMux()
	for path, handle := range map[string]func(context.Context, request) error{
		"/orders":  s.order,
		"/flush":   func(ctx context.Context, _ request) error { return s.outbox.Flush(ctx) },
		"/migrate": s.migrate,
	} {
		routes.HandleFunc(path, func(response http.ResponseWriter, r *http.Request) {
			var body request
			decoder := json.NewDecoder(r.Body)
			decoder.DisallowUnknownFields()
			err := decoder.Decode(&body)
			if err == nil {
				err = handle(context.WithoutCancel(r.Context()), body)
			}
			if err != nil {
				log.Print(err)
				response.WriteHeader(http.StatusInternalServerError)
			}
		})
	}
	return routes
}

func (s *shop) migrate(ctx context.Context, _ request) (err error) {
	if os.Getenv("MIGRATED") == "" {
		_, err = s.db.ExecContext(ctx, s.outbox.CreateTableSQL()+"; CREATE TABLE IF NOT EXISTS orders (name text PRIMARY KEY)")
	}
	return err
}

// begin uses pgx's own transactions if there is a pool of pgx.
func (s *shop) begin(ctx context.Context) (tx disque.Tx, commit func() error, err error) {
	if s.pool != nil {
		own, err := s.pool.Begin(ctx)
		return disque.Pgx(own), func() error { return own.Commit(ctx) }, err
	}
	own, err := s.db.BeginTx(ctx, nil)
	return own, func() error { return own.Commit() }, err
}

func (s *shop) order(ctx context.Context, body request) error {
	tx, commit, err := s.begin(ctx)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	for _, call := range body.Calls {
		if _, err := tx.ExecContext(ctx, "INSERT INTO orders VALUES ($1)", call.Name); err != nil {
			return err
		}
		if err := disque.NewTask[order, struct{}](call.Queue).EnqueueTx(ctx, s.outbox, tx, order{call.Name}, call.Options.list()...); err != nil {
			return err
		}
	}
	time.Sleep(seconds(body.Hold))
	if body.End != "commit" {
		return nil
	}
	return commit()
}
