//! Tests of name resolution: queries as written, and as the planner gets them.

use sql_cluster::Cluster;
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::parser::Parser;
use sql::testing::{MemoryCluster, TableBuilder};
use model::ColumnType::Integer;
use model::Result;

fn resolved(text: &str) -> Result<String> {
    let cluster = MemoryCluster::new(1);
    let table = |name: &str, columns: &[&str]| {
        let builder = TableBuilder::new(name).key("id", Integer);
        columns.iter().fold(builder, |builder, column| builder.column(column, Integer)).build()
    };
    cluster.create(table("a", &["n", "m"]), Vec::new());
    cluster.create(table("b", &["a"]), Vec::new());
    let mut query = Parser::new(&PostgreSqlDialect {}).try_with_sql(text).unwrap().parse_query().unwrap();
    crate::resolve::resolve(&mut query, &*cluster.node(0).schema(), &|name| name == "count", false)?;
    Ok(query.to_string().replace('"', ""))
}

#[test]
fn column_references_are_rewritten_as_qualified_names() {
    for (written, planned) in [
        ("SELECT id, N AS x FROM a", "SELECT a.id, a.n AS x FROM a"),
        ("SELECT * FROM a JOIN b USING (id)", "SELECT a.id, a.n, a.m, b.a FROM a JOIN b ON a.id = b.id"),
        (
            "SELECT id FROM a FULL JOIN b USING (id)",
            "SELECT coalesce(a.id, b.id) AS id FROM a FULL JOIN b ON a.id = b.id",
        ),
        ("SELECT id FROM a NATURAL RIGHT JOIN b", "SELECT b.id FROM a RIGHT JOIN b ON a.id = b.id"),
        ("SELECT n, n FROM a", "SELECT a.n, a.n AS n__2 FROM a"),
        ("SELECT x FROM a AS t (k, x)", "SELECT t.n AS x FROM a AS t"),
        ("SELECT n + 1 AS n FROM a ORDER BY n", "SELECT a.n + 1 AS n FROM a ORDER BY n"),
        ("SELECT n + 1 AS n FROM a ORDER BY -n", "SELECT a.n + 1 AS n__2 FROM a ORDER BY -a.n"),
        (
            "SELECT n % 2, count(*) FROM a GROUP BY 1",
            "SELECT a.n % 2 AS ?column?, count(*) AS count FROM a GROUP BY a.n % 2",
        ),
        ("SELECT n, count(m) FROM a GROUP BY id", "SELECT a.n, count(a.m) AS count FROM a GROUP BY a.id, a.n"),
        ("SELECT id FROM b WHERE b.* IS NULL", "SELECT b.id FROM b WHERE (b.id, b.a) IS NULL"),
        ("SELECT 1 FROM a UNION SELECT n FROM a", "SELECT 1 AS ?column? FROM a UNION SELECT a.n AS __1_n FROM a"),
        (
            "SELECT q.id FROM (SELECT id FROM a ORDER BY n) q",
            "SELECT q.id FROM (SELECT a.id, a.n AS __sort_0 FROM a ORDER BY a.n) AS q ORDER BY q.__sort_0",
        ),
        (
            "SELECT id FROM a WHERE EXISTS (SELECT 1 FROM a WHERE a.id = 1)",
            "SELECT a.id FROM a WHERE EXISTS (SELECT 1 AS ?column? FROM a AS a__2 WHERE a__2.id = 1)",
        ),
        (
            "SELECT id FROM a WHERE EXISTS (SELECT 1 FROM b WHERE b.a = a.id)",
            "SELECT a__table.id FROM a AS a__table WHERE EXISTS (SELECT 1 AS ?column? FROM b WHERE b.a = a__table.id)",
        ),
    ] {
        assert_eq!(resolved(written).unwrap(), planned, "{written}");
    }
}

#[test]
fn resolving_twice_changes_nothing() {
    for written in [
        "SELECT * FROM a x JOIN a y USING (id) LEFT JOIN b USING (id) ORDER BY id",
        "SELECT n, n, count(*) FROM a GROUP BY 1, 2",
        "SELECT id FROM a WHERE EXISTS (SELECT 1 FROM b WHERE b.a = a.id)",
        "SELECT n FROM a UNION SELECT id FROM b ORDER BY n",
    ] {
        let once = resolved(written).unwrap();
        assert_eq!(resolved(&once).unwrap(), once, "{written}");
    }
}

#[test]
fn ambiguous_names_are_rejected_in_any_context() {
    for text in [
        "SELECT id FROM a, b",
        "SELECT id FROM a WHERE id IN (SELECT id FROM a x, b y)",
        "SELECT 1 FROM a x, b y, LATERAL (SELECT id) l",
        "SELECT 1 FROM (a JOIN b ON a.id = b.id) JOIN a c USING (id)",
    ] {
        let error = resolved(text).unwrap_err();
        assert_eq!(error.message, "column \"id\" is ambiguous", "{text}");
    }
}
