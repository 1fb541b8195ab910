package disque;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.List;
import java.util.Objects;

/**
 * The table {@code disque_outbox} in PostgreSQL. A job that is inserted there runs if, and only if, its transaction
 * commits. An {@link OutboxSender} sends the committed rows.
 */
public final class Outbox {
    static final String TABLE = "disque_outbox";
    private static final String UNDEFINED_TABLE = "42P01";

    /** The table's name in SQL. */
    final String table;

    /** Uses the table that each connection's search path finds. */
    public Outbox() {
        table = TABLE;
    }

    /** Uses the table in this schema. */
    public Outbox(String schema) {
        table = '"' + schema.replace("\"", "\"\"") + "\"." + TABLE;
    }

    /** Returns the statement that creates the table, for a migration. */
    public String createTableSql() {
        try (var file = Outbox.class.getResourceAsStream("outbox.sql")) {
            return new String(file.readAllBytes(), UTF_8).replace(TABLE, table).strip();
        } catch (IOException failure) {
            throw new UncheckedIOException(failure);
        }
    }

    /** Returns a view of a client whose jobs go into the present transaction of this connection. */
    public Jobs within(Connection transaction, Jobs jobs) {
        return jobs.with(those -> {
            insert(transaction, those);
            return true;
        });
    }

    /** Inserts jobs in the present transaction of this connection. */
    public void insert(Connection transaction, List<NewJob> jobs) {
        List<String> rows = jobs.stream().map(OutboxRow::write).toList();
        String sql = "INSERT INTO " + table + " (queue, job, created) VALUES (?, ?, clock_timestamp())";
        try {
            if (!isPostgres(transaction)) {
                throw new IllegalStateException("the outbox needs PostgreSQL. With another database, enqueue after the"
                        + " commit, or with jobs.immediately()");
            }
            try (PreparedStatement insert = transaction.prepareStatement(sql)) {
                for (int index = 0; index < jobs.size(); index++) {
                    insert.setString(1, jobs.get(index).queue());
                    insert.setString(2, rows.get(index));
                    insert.addBatch();
                }
                insert.executeBatch();
            }
        } catch (SQLException failure) {
            throw new DisqueException("the job is not in the outbox: " + explain(failure), failure);
        }
    }

    static boolean isPostgres(Connection connection) throws SQLException {
        return connection.getMetaData().getDatabaseProductName().equals("PostgreSQL");
    }

    String explain(SQLException failure) {
        if (UNDEFINED_TABLE.equals(failure.getSQLState())) {
            return "its table is missing. Add this to a migration: "
                    + createTableSql().replaceAll("\\s+", " ");
        }
        // The message of a batch quotes the job's data.
        return Objects.requireNonNullElse(failure.getNextException(), failure).getMessage();
    }
}
