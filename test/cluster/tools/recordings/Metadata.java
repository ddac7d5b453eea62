// Calls the methods of DatabaseMetaData that tools use, on the URL in the argument, and prints the driver's version.

import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.DriverManager;
import java.sql.ResultSetMetaData;
import java.util.concurrent.Callable;

public class Metadata {
    static Connection connection;

    static void step(String name, Callable<Object> action) throws Exception {
        connection.createStatement().execute("-- step: " + name);
        action.call();
    }

    public static void main(String[] arguments) throws Exception {
        connection = DriverManager.getConnection(arguments[0]);
        DatabaseMetaData data = connection.getMetaData();
        step("getSchema", connection::getSchema);
        step("getTransactionIsolation", connection::getTransactionIsolation);
        step("getCatalogs", data::getCatalogs);
        step("getSchemas", data::getSchemas);
        step("getTables", () -> data.getTables(null, "public", "%", null));
        step("getTables of kinds", () -> data.getTables(null, null, "%", new String[] {"TABLE", "VIEW"}));
        step("getColumns", () -> data.getColumns(null, "public", "%", "%"));
        step("getPrimaryKeys", () -> data.getPrimaryKeys(null, "public", "Order Lines"));
        step("getBestRowIdentifier", () -> data.getBestRowIdentifier(null, "public", "orders", 0, false));
        step("getIndexInfo", () -> data.getIndexInfo(null, "public", "orders", false, true));
        step("getImportedKeys", () -> data.getImportedKeys(null, "public", "orders"));
        step("getExportedKeys", () -> data.getExportedKeys(null, "public", "orders"));
        step("getTablePrivileges", () -> data.getTablePrivileges(null, "public", "%"));
        step("getColumnPrivileges", () -> data.getColumnPrivileges(null, "public", "orders", "%"));
        step("getFunctions", () -> data.getFunctions(null, "public", "%"));
        step("getFunctionColumns", () -> data.getFunctionColumns(null, "public", "%", "%"));
        step("getProcedures", () -> data.getProcedures(null, "public", "%"));
        step("getUDTs", () -> data.getUDTs(null, "public", "%", null));
        step("getSQLKeywords", data::getSQLKeywords);
        step("getMaxColumnNameLength", data::getMaxColumnNameLength);
        step("getDefaultTransactionIsolation", data::getDefaultTransactionIsolation);
        step("ResultSetMetaData", () -> {
            ResultSetMetaData columns = connection.createStatement().executeQuery("SELECT * FROM orders").getMetaData();
            return columns.isNullable(1) + columns.getColumnTypeName(6);
        });
        System.out.println(data.getDriverVersion());
        connection.close();
    }
}
