package disque

// This file has the SQL of the outbox. All times come from the database's clock.
//
// Row -1 is the senders' lock. Its column job names the owner, and its column due is when the lock expires.

import (
	"context"
	"database/sql"
	"encoding/json/v2"
	"errors"
	"fmt"
	"strings"
	"time"
)

// statementTimeout limits each statement of a sender, with its wait for a connection.
const statementTimeout = 30 * time.Second

// These are error codes of PostgreSQL.
const readOnlyTransaction, undefinedTable = "25006", "42P01"

type outboxTable struct {
	db *sql.DB
	// name is the table's name in SQL.
	name string
}

type outboxRow struct {
	id         int64
	queue, job string
	// created is on this machine's clock.
	created time.Time
}

type rowFailure struct {
	ID    int64  `json:"id"`
	Error string `json:"error"`
	// IsPostponed says that the row itself is at fault.
	IsPostponed bool `json:"postponed"`
}

func newOutboxTable(db *sql.DB, schema string) outboxTable {
	if schema == "" {
		return outboxTable{db, "disque_outbox"}
	}
	return outboxTable{db, `"` + strings.ReplaceAll(schema, `"`, `""`) + `".disque_outbox`}
}

func (t outboxTable) definition() string {
	return "CREATE TABLE IF NOT EXISTS " + t.name + ` (
  id bigserial PRIMARY KEY,
  queue text NOT NULL,
  job text NOT NULL,
  created timestamptz NOT NULL,
  due timestamptz,
  error text
)`
}

// insert avoids now(), which is the start of the transaction.
func (t outboxTable) insert(ctx context.Context, tx Tx, queue, job string) error {
	_, err := tx.ExecContext(ctx, "INSERT INTO "+t.name+" (queue, job, created) VALUES ($1, $2, statement_timestamp())", queue, job)
	return tableError(err)
}

// tableError prepares an error of the database, or nil, for the application.
func tableError(err error) error {
	switch {
	case err == nil:
		return nil
	case hasSQLState(err, undefinedTable):
		return fmt.Errorf("disque: disque_outbox: %w; run the statement of Outbox.CreateTableSQL in a migration", err)
	}
	return fmt.Errorf("disque: disque_outbox: %w", err)
}

// exec runs a statement as a transaction of its own, and returns the number of its rows. The transaction is one
// message, so a frozen sender keeps no row locked. Such a message takes no parameters.
func (t outboxTable) exec(ctx context.Context, statement string) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	connection, err := t.db.Conn(ctx)
	if err != nil {
		return 0, err
	}
	defer connection.Close()
	result, err := connection.ExecContext(ctx, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; "+statement)
	if hasSQLState(err, readOnlyTransaction) {
		// After a failover, only a new connection reaches the primary. Closing this one could return it to a pool of pgx.
		connection.ExecContext(ctx, "SELECT pg_terminate_backend(pg_backend_pid())")
	}
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

func hasSQLState(err error, state string) bool {
	refusal, isRefusal := errors.AsType[interface {
		error
		SQLState() string
	}](err)
	return isRefusal && refusal.SQLState() == state
}

// jsonConstant writes a value as an SQL expression of the type json. It is hexadecimal, so nothing needs escaping.
func jsonConstant(value any) (string, error) {
	encoded, err := json.Marshal(value)
	return fmt.Sprintf("convert_from(decode('%x', 'hex'), 'UTF8')::json", encoded), err
}

// dueRows returns the part of a query that selects the due rows, except those of some queues.
func (t outboxTable) dueRows(skipped []string) (string, error) {
	names, err := jsonConstant(skipped)
	return "FROM " + t.name + " WHERE id > 0 AND (due IS NULL OR due <= now())" +
		" AND queue NOT IN (SELECT json_array_elements_text(" + names + "))", err
}

// probe reports whether a row is due, and no sender has the lock.
func (t outboxTable) probe(ctx context.Context, skipped []string) (bool, error) {
	due, err := t.dueRows(skipped)
	if err != nil {
		return false, err
	}
	count, err := t.exec(ctx, "SELECT id "+due+" AND NOT EXISTS (SELECT FROM "+t.name+" WHERE id = -1 AND due > now()) ORDER BY id LIMIT 1")
	return count > 0, err
}

// lock reports whether the owner, which has only letters and digits, has got the lock.
func (t outboxTable) lock(ctx context.Context, owner string) (bool, error) {
	count, err := t.exec(ctx, "INSERT INTO "+t.name+` (id, queue, job, created, due)
		VALUES (-1, '', '`+owner+`', now(), now() + interval '10 seconds')
		ON CONFLICT (id) DO UPDATE SET job = excluded.job, created = excluded.created, due = excluded.due
		WHERE disque_outbox.due <= now()`)
	return count > 0, err
}

// read begins at the lowest ID each time, because transactions do not commit in the order of their IDs.
func (t outboxTable) read(ctx context.Context, skipped []string, limit int) (read []outboxRow, err error) {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	due, err := t.dueRows(skipped)
	if err != nil {
		return nil, err
	}
	// Drivers return rows only for a single statement. This transaction locks no row.
	tx, err := t.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted, ReadOnly: true})
	if err != nil {
		return nil, err
	}
	defer tx.Rollback()
	rows, err := tx.QueryContext(ctx, fmt.Sprintf("SELECT id, queue, job, extract(epoch FROM now() - created)::float8 %s ORDER BY id LIMIT %d", due, limit))
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var row outboxRow
		var age float64
		if err := rows.Scan(&row.id, &row.queue, &row.job, &age); err != nil {
			return nil, err
		}
		row.created = time.Now().Add(-time.Duration(min(max(0, age), longestDuration.Seconds()) * float64(time.Second)))
		read = append(read, row)
	}
	if err := rows.Err(); err != nil {
		return nil, err
	}
	return read, tx.Commit()
}

func (t outboxTable) recordFailures(ctx context.Context, failures []rowFailure) error {
	if len(failures) == 0 {
		return nil
	}
	records, err := jsonConstant(failures)
	if err != nil {
		return err
	}
	_, err = t.exec(ctx, "UPDATE "+t.name+` SET error = failure.error, due = CASE WHEN postponed THEN now() + interval '1 minute' END
		FROM json_to_recordset(`+records+`) AS failure (id bigint, error text, postponed boolean)
		WHERE disque_outbox.id = failure.id AND (postponed OR disque_outbox.error IS DISTINCT FROM failure.error)`)
	return err
}

// delete also releases the lock, if the owner still has it.
func (t outboxTable) delete(ctx context.Context, ids []int64, owner string) error {
	list := strings.ReplaceAll(fmt.Sprint(ids), " ", ",")
	_, err := t.exec(ctx, "DELETE FROM "+t.name+" WHERE id = ANY(ARRAY"+list+"::bigint[]) OR (id = -1 AND job = '"+owner+"')")
	return err
}
