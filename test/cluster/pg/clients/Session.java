// A session of the JDBC driver with the server at the URL in the argument. It prints what it observes, one line a step.

import java.io.StringReader;
import java.io.StringWriter;
import java.math.BigDecimal;
import java.sql.*;
import java.time.LocalDate;
import java.time.OffsetDateTime;
import java.util.*;
import org.postgresql.PGConnection;
import org.postgresql.copy.CopyManager;

public class Session {
    static Connection connection;

    interface Action {
        void run() throws SQLException;
    }

    static void show(String step, Object... values) {
        System.out.println(step + ": " + Arrays.deepToString(values));
    }

    static void run(String text) throws SQLException {
        connection.createStatement().execute(text);
    }

    /** Returns the rows, with the named columns or else all. */
    static Object[] rows(ResultSet result, String... names) throws SQLException {
        List<Object[]> rows = new ArrayList<>();
        while (result.next()) {
            Object[] row = new Object[names.length > 0 ? names.length : result.getMetaData().getColumnCount()];
            for (int at = 0; at < row.length; at++) {
                row[at] = names.length > 0 ? result.getString(names[at]) : result.getObject(at + 1);
            }
            rows.add(row);
        }
        return rows.toArray();
    }

    static Object[] query(String text) throws SQLException {
        return rows(connection.createStatement().executeQuery(text));
    }

    static String failure(Action action) {
        try {
            action.run();
            return "no error";
        } catch (SQLException error) {
            return error.getSQLState();
        }
    }

    static void values() throws SQLException {
        run("CREATE TABLE java_items (id SERIAL PRIMARY KEY, name VARCHAR(20) NOT NULL, size BIGINT, price NUMERIC(10, 2),"
            + " weight DOUBLE PRECISION, is_new BOOLEAN, made DATE, seen TIMESTAMPTZ, label BYTEA, token UUID)");
        PreparedStatement add = connection.prepareStatement(
            "INSERT INTO java_items (name, size, price, weight, is_new, made, seen, label, token)"
            + " VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)", new String[] {"id"});
        Object[] row = {"it's \u00fc", Long.MAX_VALUE, new BigDecimal("19.90"), 0.1, true,
            java.sql.Date.valueOf(LocalDate.of(2024, 2, 29)), OffsetDateTime.parse("2024-02-29T05:00:00.123456+03:00"),
            new byte[] {0, -1}, new UUID(1, 2)};
        for (int at = 0; at < row.length; at++) {
            add.setObject(at + 1, row[at]);
        }
        show("generated keys", add.executeUpdate(), rows(add.getGeneratedKeys()));
        // The driver names the statement at its fifth run, and asks for binary results from the sixth.
        PreparedStatement find = connection.prepareStatement("SELECT * FROM java_items WHERE size = ANY(?) AND id = ?");
        find.setArray(1, connection.createArrayOf("int8", new Long[] {1L, Long.MAX_VALUE}));
        find.setInt(2, 1);
        for (int time = 1; time <= 7; time++) {
            show("run " + time, rows(find.executeQuery()));
        }
        ResultSetMetaData columns = find.getMetaData();
        for (int at = 1; at <= columns.getColumnCount(); at++) {
            show("column " + at, columns.getColumnTypeName(at), columns.getPrecision(at), columns.isNullable(at));
        }
    }

    static void batches() throws Exception {
        run("CREATE TABLE java_numbers (n INT PRIMARY KEY, item INT REFERENCES java_items)");
        PreparedStatement add = connection.prepareStatement("INSERT INTO java_numbers (n) VALUES (?)");
        for (int n = 1; n <= 8; n++) {
            add.setInt(1, n);
            add.addBatch();
        }
        show("batch", add.executeBatch());
        for (int n : new int[] {9, 1}) {
            add.setInt(1, n);
            add.addBatch();
        }
        show("failed batch", failure(add::executeBatch), query("SELECT count(*) FROM java_numbers"));
        CopyManager copy = connection.unwrap(PGConnection.class).getCopyAPI();
        StringWriter copied = new StringWriter();
        long added = copy.copyIn("COPY java_numbers FROM STDIN (FORMAT csv)", new StringReader("20,1\n21,\n"));
        copy.copyOut("COPY (SELECT * FROM java_numbers WHERE n > 9 ORDER BY n) TO STDOUT", copied);
        show("copy", added, copied.toString().split("\n"));
    }

    static void transactions() throws SQLException {
        connection.setAutoCommit(false);
        connection.setTransactionIsolation(Connection.TRANSACTION_REPEATABLE_READ);
        run("DELETE FROM java_numbers WHERE n > 5");
        Savepoint point = connection.setSavepoint();
        show("failed transaction", failure(() -> run("SELECT 1 / 0")), failure(() -> run("SELECT 1")));
        connection.rollback(point);
        Statement paged = connection.createStatement();
        paged.setFetchSize(2);
        show("fetch size", rows(paged.executeQuery("SELECT n FROM java_numbers ORDER BY n")));
        show("isolation", connection.getTransactionIsolation());
        connection.rollback();
        connection.setReadOnly(true);
        show("read only", query("SELECT count(*) FROM java_numbers"), failure(() -> run("DELETE FROM java_numbers")));
        connection.rollback();
        connection.setAutoCommit(true);
        Statement slow = connection.createStatement();
        slow.setQueryTimeout(1);
        show("timeout", failure(() -> slow.execute("SELECT pg_sleep(60)")), connection.isValid(30));
    }

    static void metadata() throws SQLException {
        DatabaseMetaData data = connection.getMetaData();
        show("tables", data.getDatabaseMajorVersion(), rows(data.getTables(null, "public", "java%", null), "TABLE_NAME", "TABLE_TYPE"));
        show("columns", rows(data.getColumns(null, "public", "java_items", "%"),
            "COLUMN_NAME", "TYPE_NAME", "COLUMN_SIZE", "IS_NULLABLE", "IS_AUTOINCREMENT"));
        show("primary key", rows(data.getPrimaryKeys(null, "public", "java_items")));
        show("indexes", rows(data.getIndexInfo(null, "public", "java_items", true, true), "INDEX_NAME", "COLUMN_NAME", "ASC_OR_DESC"));
        show("foreign keys", rows(data.getImportedKeys(null, "public", "java_numbers"), "FK_NAME", "PKCOLUMN_NAME", "KEY_SEQ"));
    }

    public static void main(String[] arguments) throws Exception {
        connection = DriverManager.getConnection(arguments[0]);
        values();
        batches();
        transactions();
        metadata();
        connection.close();
    }
}
