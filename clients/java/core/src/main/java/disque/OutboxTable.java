package disque;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import javax.sql.DataSource;

/** The sender's statements. Each is a transaction of its own, so a frozen sender keeps no row locked. */
record OutboxTable(DataSource database, Outbox outbox) {
    static final int PAGE = 200;
    private static final int QUERY_SECONDS = 10;
    private static final String READ_ONLY = "25006";
    private static final String IS_DUE = "id > 0 AND (due IS NULL OR due <= clock_timestamp()) AND queue <> ALL (?)";
    private static final String AGE = "(extract(epoch FROM clock_timestamp() - created) * 1000)::bigint";

    /** Whether a row is due, and the age of the oldest row. */
    record Check(boolean hasDueRow, long oldestMillis) {}

    /** Why a row was not sent, and whether that is its own fault. */
    record Failure(long id, String error, boolean isOwn) {}

    private interface Reader<T> {
        T read(ResultSet row) throws SQLException;
    }

    boolean isPostgres() throws SQLException {
        try (Connection connection = database.getConnection()) {
            return Outbox.isPostgres(connection);
        }
    }

    Check check(Set<String> skipped) throws SQLException {
        String sql = "SELECT EXISTS (SELECT FROM %1$s WHERE " + IS_DUE + "), (SELECT " + AGE
                + " FROM %1$s WHERE id > 0 ORDER BY id LIMIT 1)";
        return run(sql, row -> new Check(row.getBoolean(1), row.getLong(2)), (Object) skipped.toArray(String[]::new))
                .getFirst();
    }

    boolean lock(String owner) throws SQLException {
        String isTaken = "SELECT FROM %1$s WHERE id = -1 AND due > clock_timestamp()";
        String sql = "INSERT INTO %1$s AS own (id, queue, job, created, due)"
                + " SELECT -1, '', ?, clock_timestamp(), clock_timestamp() + interval '10 seconds' WHERE NOT EXISTS ("
                + isTaken + ")"
                + " ON CONFLICT (id) DO UPDATE SET job = excluded.job, due = excluded.due"
                + " WHERE own.due IS NULL OR own.due <= clock_timestamp() RETURNING id";
        return !run(sql, row -> row.getLong(1), owner).isEmpty();
    }

    List<OutboxRow> dueRows(Set<String> skipped) throws SQLException {
        String sql = "SELECT id, queue, job, " + AGE + " FROM %1$s WHERE " + IS_DUE + " ORDER BY id LIMIT " + PAGE;
        return run(
                sql, row -> OutboxRow.read(row.getLong(1), row.getString(2), row.getString(3), row.getLong(4)), (Object)
                        skipped.toArray(String[]::new));
    }

    void record(List<Failure> failures) throws SQLException {
        String sql = "UPDATE %1$s AS own SET error = failure.error,"
                + " due = CASE WHEN failure.is_own THEN clock_timestamp() + interval '1 minute' END"
                + " FROM unnest(?::bigint[], ?::text[], ?::boolean[]) AS failure (id, error, is_own)"
                + " WHERE own.id = failure.id RETURNING own.id";
        run(
                sql,
                row -> row.getLong(1),
                failures.stream().mapToLong(Failure::id).toArray(),
                failures.stream().map(each -> each.error.replace('\0', ' ')).toArray(String[]::new),
                failures.stream().map(each -> String.valueOf(each.isOwn)).toArray(String[]::new));
    }

    void deleteAndUnlock(List<Long> ids, String owner) throws SQLException {
        long[] sent = ids.stream().mapToLong(Long::longValue).toArray();
        run(
                "DELETE FROM %1$s WHERE id = ANY (?) OR id = -1 AND job = ? RETURNING id",
                row -> row.getLong(1), sent, owner);
    }

    /** Sends the transaction in one message, which works behind a pooler and whatever the default isolation is. */
    private <T> List<T> run(String sql, Reader<T> reader, Object... values) throws SQLException {
        try (Connection connection = database.getConnection()) {
            boolean autoCommit = connection.getAutoCommit();
            connection.setAutoCommit(true);
            String text = "BEGIN ISOLATION LEVEL READ COMMITTED; " + sql.formatted(outbox.table) + "; COMMIT";
            try (PreparedStatement statement = connection.prepareStatement(text)) {
                statement.setQueryTimeout(QUERY_SECONDS);
                for (int index = 0; index < values.length; index++) {
                    statement.setObject(index + 1, values[index]);
                }
                statement.execute();
                statement.getMoreResults();
                var rows = new ArrayList<T>();
                for (ResultSet found = statement.getResultSet(); found.next(); ) {
                    rows.add(reader.read(found));
                }
                connection.setAutoCommit(autoCommit);
                return rows;
            } catch (SQLException failure) {
                cleanUp(connection, autoCommit, failure);
                throw failure;
            }
        }
    }

    private static void cleanUp(Connection connection, boolean autoCommit, SQLException failure) {
        try (Statement statement = connection.createStatement()) {
            if (READ_ONLY.equals(failure.getSQLState())) {
                // After a failover of the database, only a new connection reaches the primary.
                connection.abort(Runnable::run);
            }
            // On an aborted connection this fails, which makes a pool drop it.
            statement.execute("ROLLBACK");
            connection.setAutoCommit(autoCommit);
        } catch (SQLException also) {
            failure.addSuppressed(also);
        }
    }
}
