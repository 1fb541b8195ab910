package disque

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"maps"
	"strings"
	"sync"
	"time"
)

const defaultPoll = 250 * time.Millisecond

// An Outbox makes a job run if, and only if, a transaction of PostgreSQL commits. [Task.EnqueueTx] inserts a row into
// the table disque_outbox, and running workers send the committed rows and delete them. The packages for Python and
// Node.js share that table.
type Outbox struct {
	worker   *Worker
	table    outboxTable
	interval time.Duration

	mutex sync.Mutex
	// warnedAt has the time of the latest warning about each subject.
	warnedAt map[string]time.Time
}

// NewOutbox returns an outbox whose rows the worker sends while it runs. A program that only enqueues need not run the
// worker, and may pass a nil db. For a pool of pgx, pass stdlib.OpenDBFromPool(pool).
//
// It takes the options [Poll] and [Schema].
func NewOutbox(worker *Worker, db *sql.DB, options ...Option) (*Outbox, error) {
	chosen, err := settings{}.with(forOutbox, options)
	if err != nil {
		return nil, err
	}
	if worker == nil {
		return nil, errors.New("disque: the worker of an outbox is nil")
	}
	o := &Outbox{
		worker: worker, table: newOutboxTable(db, chosen.schema), interval: cmp.Or(chosen.poll, defaultPoll),
		warnedAt: map[string]time.Time{},
	}
	worker.change(func() error {
		worker.outboxes = append(worker.outboxes, o)
		return nil
	})
	return o, nil
}

// Poll is how often a worker looks for rows in its [Outbox], four times a second by default.
func Poll(interval time.Duration) Option {
	err := errors.Join(checkDuration(interval), require(interval != 0, "it must be above 0"))
	return Option{"Poll", forOutbox, err, func(s *settings) { s.poll = interval }}
}

// Schema names the database schema of an [Outbox]'s table. By default, each connection's search_path finds the table.
func Schema(name string) Option {
	err := require(name != "" && !strings.Contains(name, "\x00"), "%q is no name", name)
	return Option{"Schema", forOutbox, err, func(s *settings) { s.schema = name }}
}

// CreateTableSQL returns the statement that creates the outbox's table, unless it exists. Run it in a migration.
func (o *Outbox) CreateTableSQL() string { return o.table.definition() }

// Flush sends rows until none is due, or another sender has the lock. It is for programs that run no worker.
// It returns errors of the database. A row that cannot be sent stays, with the reason in its column error.
func (o *Outbox) Flush(ctx context.Context) error {
	if err := o.checkSender(); err != nil {
		return err
	}
	if err := newSender(o).flush(ctx); err != nil {
		return tableError(err)
	}
	return ctx.Err()
}

func (o *Outbox) checkSender() error {
	if o.worker.client.capture != nil {
		return errNoServer
	}
	if o.worker.client.dialer == nil {
		return errors.New("disque: the client of a worker is nil")
	}
	return require(o.table.db != nil, "disque: an outbox needs a database to send its rows")
}

// A Tx is an open transaction of PostgreSQL, such as a [*sql.Tx]. [Pgx] makes one of a pgx.Tx.
type Tx interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	// Rollback is never called. It keeps a [*sql.DB] from passing for a transaction.
	Rollback() error
}

// A PgxTx is a pgx.Tx.
type PgxTx[Tag interface{ RowsAffected() int64 }] interface {
	Exec(ctx context.Context, query string, args ...any) (Tag, error)
	Rollback(ctx context.Context) error
}

// Pgx adapts a transaction of pgx for [Task.EnqueueTx].
func Pgx[Tag interface{ RowsAffected() int64 }](tx PgxTx[Tag]) Tx {
	if tx == nil {
		return nil
	}
	return pgxTx[Tag]{tx}
}

type pgxTx[Tag interface{ RowsAffected() int64 }] struct{ tx PgxTx[Tag] }

func (p pgxTx[Tag]) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	tag, err := p.tx.Exec(ctx, query, args...)
	return driver.RowsAffected(tag.RowsAffected()), err
}

func (p pgxTx[Tag]) Rollback() error { return p.tx.Rollback(context.Background()) }

// EnqueueTx inserts the job into the outbox, within the transaction. It needs no connection to disque, and returns no
// handle, because the job exists only after the commit. A [Delay] counts from this call.
//
// It refuses the options that the server would refuse, a [Lease] of 0, and texts that are not UTF-8. If the client of
// the outbox's worker is that of a [Capture], it records the job at once, and does not use tx.
func (t *Task[Data, Result]) EnqueueTx(ctx context.Context, outbox *Outbox, tx Tx, data Data, options ...Option) error {
	if outbox == nil {
		return errors.New("disque: the outbox is nil")
	}
	add, err := t.prepareOne(outbox.worker.client, data, options)
	if err != nil {
		return err
	}
	add.store = func(ctx context.Context, add *addition) error {
		job, err := encodeRow(add)
		switch capture := add.client.capture; {
		case err != nil:
			return err
		case capture != nil:
			_, err = capture.record(ctx, add)
			return err
		case tx == nil:
			return errors.New("disque: the transaction is nil")
		}
		return outbox.table.insert(ctx, tx, add.queue, job)
	}
	_, err = add.sendWrapped(ctx)
	return err
}

// sendOutboxes starts the senders, which stop with ctx. It returns a function that waits for them.
func (w *Worker) sendOutboxes(ctx context.Context) (wait func()) {
	var senders sync.WaitGroup
	for _, outbox := range w.outboxes {
		senders.Go(func() { newSender(outbox).poll(ctx) })
	}
	return senders.Wait
}

// warn logs at most one warning about a subject in each interval.
func (o *Outbox) warn(subject string, details ...any) {
	const interval = 10 * time.Second
	o.mutex.Lock()
	maps.DeleteFunc(o.warnedAt, func(_ string, at time.Time) bool { return time.Since(at) >= interval })
	_, isRecent := o.warnedAt[subject]
	if !isRecent {
		o.warnedAt[subject] = time.Now()
	}
	o.mutex.Unlock()
	if !isRecent {
		o.worker.settings.logger.Warn("disque_outbox: "+subject, details...)
	}
}
