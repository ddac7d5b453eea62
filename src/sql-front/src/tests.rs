//! Parser tests: the meaning of statements, the errors for invalid ones, and robustness against arbitrary input.

use super::*;
use crate::statement::{InsertSource, OnConflict, SchemaAction};
use model::{Code, ColumnType, Distribution, Engine, Table, Value};
use proptest::prelude::*;

/// Parses with the planner that defaults and constraints need.
fn parse(text: &str) -> model::Result<Parsed> {
    sql::expression::register_planner();
    super::parse(text)
}

fn statement(text: &str) -> Statement {
    parse(text).unwrap_or_else(|error| panic!("{text}: {error}")).statement
}

fn refused(text: &str) -> model::Error {
    match parse(text) {
        Ok(parsed) => panic!("{text} was parsed: {parsed:?}"),
        Err(error) => error,
    }
}

fn created(text: &str) -> Table {
    match statement(text) {
        Statement::Schema(mut schema) => match schema.actions.remove(0) {
            SchemaAction::CreateTable { table, .. } => *table,
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

#[test]
fn create_table_keeps_all_its_clauses_when_parsed() {
    let table = created(
        r#"CREATE TABLE IF NOT EXISTS Flights (
            id BIGINT, "Carrier" CHARACTER VARYING(2) NOT NULL DEFAULT 'AA', price NUMERIC(8, 2) DEFAULT 1.005,
            note TEXT NULL, PRIMARY KEY ("Carrier", id), CONSTRAINT by_price UNIQUE ("Carrier", price)
        ) USING vinyl DISTRIBUTED BY ("Carrier") IN TIER hot WAIT APPLIED GLOBALLY OPTION (TIMEOUT = 1.5);"#,
    );
    assert_eq!(table.name, "flights");
    assert_eq!(table.engine, Engine::Vinyl);
    assert_eq!(table.primary_key, [1, 0]);
    assert_eq!(table.distribution, Distribution::Sharded { key: vec![1], tier: "hot".into() });
    assert_eq!(table.columns[1].name, "Carrier");
    assert_eq!(table.columns[2].default.as_ref().map(Value::to_string).as_deref(), Some("1.01"));
    assert_eq!(table.columns.iter().map(|c| c.nullable).collect::<Vec<_>>(), [false, false, true, true]);
    assert_eq!((table.indexes[0].name.as_str(), &table.indexes[0].columns[..]), ("by_price", &[1, 2][..]));
}

#[test]
fn without_clauses_a_table_is_sharded_by_its_primary_key() {
    let table = created("create table t (a int primary key, b text)");
    assert_eq!(table.distribution, Distribution::Sharded { key: vec![0], tier: "default".into() });
    assert_eq!(table.engine, Engine::Memtx);
    assert_eq!(created("create table t (a int primary key) distributed globally").distribution, Distribution::Global);
}

#[test]
fn a_table_without_a_primary_key_gets_a_hidden_one() {
    let table = created("CREATE TABLE t (a INT, b TEXT) DISTRIBUTED BY (b)");
    assert_eq!(
        (table.primary_key.as_slice(), table.visible_positions().collect::<Vec<_>>()),
        (&[1, 2][..], vec![0, 1])
    );
    assert!(!table.columns[1].nullable && table.columns[2].hidden && table.has_hidden_key());
    assert_eq!(table.distribution, Distribution::Sharded { key: vec![1], tier: "default".into() });
}

#[test]
fn checks_are_named_as_postgresql_names_them() {
    let table = created(
        "CREATE TABLE t (a INT PRIMARY KEY CHECK (a > 0) CHECK (a < 9), b INT CONSTRAINT odd CHECK (b % 2 = 1), \
         CHECK (a < b), CHECK (b > a))",
    );
    let names: Vec<&str> = table.checks.iter().map(|check| check.name.as_str()).collect();
    assert_eq!(names, ["t_a_check", "t_a_check1", "odd", "t_check", "t_check1"]);
}

#[test]
fn transactions_are_split_into_statements() {
    let Statement::Transaction { statements, .. } = statement(
        "BEGIN WORK; SELECT 'a;b'; ; DELETE FROM t WHERE a = 1; INSERT INTO t VALUES (1) ON CONFLICT DO REPLACE; END;",
    ) else {
        panic!()
    };
    assert_eq!(statements.iter().map(Statement::kind).collect::<Vec<_>>(), ["SELECT", "DELETE", "INSERT"]);
    let Statement::Transaction { statements, .. } = statement("DO $$ BEGIN UPDATE t SET a = 1 WHERE b = 2; END $$;")
    else {
        panic!()
    };
    assert_eq!(statements.iter().map(Statement::kind).collect::<Vec<_>>(), ["UPDATE"]);
    for (text, code) in [
        ("DO $$ DELETE FROM t $$", Code::Syntax),
        ("DO $$ BEGIN DELETE FROM t $$", Code::Syntax),
        ("BEGIN", Code::Unsupported),
        ("BEGIN; SELECT 1", Code::Unsupported),
        ("BEGIN SELECT 1; COMMIT", Code::Syntax),
        ("BEGIN; COMMIT; SELECT 1", Code::Syntax),
        ("BEGIN; SELECT 1; ROLLBACK", Code::Syntax),
        ("BEGIN; BEGIN; COMMIT; COMMIT", Code::Unsupported),
        ("START TRANSACTION; DROP TABLE t; SELECT 1; COMMIT", Code::Unsupported),
    ] {
        assert_eq!(refused(text).code, code, "{text}");
    }
}

#[test]
fn schema_statements_carry_their_timeout() {
    let Statement::Schema(schema) = statement("DROP TABLE IF EXISTS t OPTION (TIMEOUT = 0.25)") else { panic!() };
    assert_eq!(schema.timeout_ms, Some(250));
    assert!(matches!(schema.actions[..], [SchemaAction::DropTable { if_exists: true, .. }]));
    for (text, kind) in [
        ("CREATE UNIQUE INDEX IF NOT EXISTS i ON t USING tree (a, b ASC)", "CREATE INDEX"),
        ("DROP INDEX i ON t", "DROP INDEX"),
        ("drop index if exists i", "DROP INDEX"),
        ("TRUNCATE t", "TRUNCATE"),
        ("TRUNCATE TABLE IF EXISTS \"T\"", "TRUNCATE"),
    ] {
        assert_eq!(statement(text).kind(), kind);
    }
}

#[test]
fn every_spelling_of_a_type_is_understood() {
    use ColumnType as T;
    let decimal = |precision, scale| T::Decimal { precision, scale };
    for (spelling, ty) in [
        ("BOOL", T::Boolean),
        ("SMALLINT", T::SmallInt),
        ("INT2", T::SmallInt),
        ("INT", T::Integer),
        ("INTEGER", T::Integer),
        ("INT4", T::Integer),
        ("BIGINT", T::BigInt),
        ("INT8", T::BigInt),
        ("UNSIGNED", T::Unsigned),
        ("REAL", T::Real),
        ("FLOAT4", T::Real),
        ("FLOAT(24)", T::Real),
        ("FLOAT(25)", T::Double),
        ("FLOAT", T::Double),
        ("FLOAT8", T::Double),
        ("DOUBLE", T::Double),
        ("DOUBLE PRECISION", T::Double),
        ("NUMERIC", T::NUMERIC),
        ("NUMERIC(5)", decimal(5, 0)),
        ("DECIMAL(10,2)", decimal(10, 2)),
        ("DEC(4,4)", decimal(4, 4)),
        ("CHAR", T::Char { length: 1 }),
        ("CHARACTER(3)", T::Char { length: 3 }),
        ("CHAR(3)", T::Char { length: 3 }),
        ("VARCHAR", T::Text),
        ("VARCHAR(9)", T::Varchar { length: 9 }),
        ("CHAR VARYING(9)", T::Varchar { length: 9 }),
        ("CHARACTER VARYING(9)", T::Varchar { length: 9 }),
        ("TEXT", T::Text),
        ("STRING", T::Text),
        ("CLOB", T::Text),
        ("BYTEA", T::Varbinary),
        ("VARBINARY", T::Varbinary),
        ("BLOB", T::Varbinary),
        ("UUID", T::Uuid),
        ("DATE", T::Date),
        ("TIME", T::Time),
        ("TIME WITHOUT TIME ZONE", T::Time),
        ("TIMESTAMP", T::Timestamp),
        ("TIMESTAMP(6)", T::Timestamp),
        ("TIMESTAMP WITHOUT TIME ZONE", T::Timestamp),
        ("TIMESTAMPTZ", T::TimestampTz),
        ("TIMESTAMP WITH TIME ZONE", T::TimestampTz),
        ("JSON", T::Json),
        ("JSONB", T::Jsonb),
    ] {
        assert_eq!(
            created(&format!("CREATE TABLE t (k INT PRIMARY KEY, c {spelling})")).columns[1].ty,
            ty,
            "{spelling}"
        );
    }
}

#[test]
fn invalid_definitions_get_specific_errors() {
    let table = |rest: &str| format!("CREATE TABLE t (a INT PRIMARY KEY, {rest}");
    for (text, code, what) in [
        ("CREATE TABLE t (a INT NULL) DISTRIBUTED BY (a)".into(), Code::InvalidStatement, "cannot be NULL"),
        ("CREATE TABLE t".into(), Code::Syntax, "columns in parentheses"),
        (
            "CREATE TABLE t (a INT PRIMARY KEY, b INT PRIMARY KEY)".into(),
            Code::InvalidStatement,
            "more than one primary key",
        ),
        ("CREATE TABLE t (a INT NULL NOT NULL)".into(), Code::InvalidStatement, "both NULL and NOT NULL"),
        (table("a INT)"), Code::InvalidStatement, "named twice"),
        (table("b INTERVAL DAY)"), Code::Unsupported, "INTERVAL"),
        (table("b strng)"), Code::InvalidStatement, "no type \"strng\""),
        (table("b DECIMAL(1001,1))"), Code::InvalidStatement, "from 1 to 1000"),
        (table("b DECIMAL(3,1001))"), Code::InvalidStatement, "the scale"),
        (table("b VARCHAR(0))"), Code::InvalidStatement, "from 1 to"),
        (table("b FLOAT(54))"), Code::InvalidStatement, "1 to 53"),
        (table("b TIME(3) WITH TIME ZONE)"), Code::Unsupported, "TIME(3) WITH TIME ZONE"),
        (table("b INT DEFAULT 'x')"), Code::WrongType, "column \"b\""),
        (table("b SMALLINT DEFAULT 70000)"), Code::ValueOutOfRange, "70000"),
        (table("b INT REFERENCES u ON UPDATE SET NULL (b))"), Code::Unsupported, "a column list"),
        (table("b INT REFERENCES u (a) MATCH PARTIAL)"), Code::Unsupported, "MATCH PARTIAL"),
        (table("b INT) DISTRIBUTED BY (b)"), Code::InvalidStatement, "not part of the primary key"),
        (table("b INT) DISTRIBUTED BY (aa)"), Code::NoSuchColumn, "no column \"aa\""),
        (table("b INT) DISTRIBUTED"), Code::Syntax, "GLOBALLY"),
        (table("b INT) USING rocksdb"), Code::Syntax, "memtx or vinyl"),
        (table("b INT) USING memtx USING vinyl"), Code::Syntax, "twice"),
        (table("b INT) OPTION (TIMEOUT = 0)"), Code::InvalidStatement, "TIMEOUT"),
        (table("b INT) WITH (x = 1)"), Code::InvalidStatement, "unknown table option \"x\""),
        (
            table("b INT) WITH (durability = 'sometimes')"),
            Code::InvalidStatement,
            "'sometimes' is not a valid durability",
        ),
        (table("b INT) WITH (durability = 'local', x = 1)"), Code::InvalidStatement, "unexpected extra option"),
        ("CREATE INDEX i ON t USING spgist (a)".into(), Code::Unsupported, "spgist"),
        ("CREATE UNIQUE INDEX i ON t USING hash (a)".into(), Code::Unsupported, "unique hash index"),
    ] {
        let error = refused(&text);
        assert_eq!(error.code, code, "{text}: {error}");
        assert!(error.to_string().contains(what), "{text}: {error}");
    }
}

#[test]
fn dml_statements_keep_all_their_clauses() {
    let Statement::Insert(insert) =
        statement("INSERT INTO T (A, b) VALUES (?, DEFAULT), (1, 2) ON CONFLICT (a) DO REPLACE")
    else {
        panic!()
    };
    assert_eq!(insert.table.text, "t");
    assert_eq!(insert.on_conflict, OnConflict::Replace);
    assert_eq!(insert.conflict_target.unwrap().len(), 1);
    let InsertSource::Values(rows) = insert.source else { panic!() };
    assert!(rows[0][0].is_some() && rows[0][1].is_none());
    let Statement::Insert(insert) = statement("INSERT INTO t SELECT * FROM u ON CONFLICT DO NOTHING") else { panic!() };
    assert_eq!((insert.on_conflict, insert.columns), (OnConflict::Skip, None));
    let Statement::Update(update) = statement("UPDATE t AS x SET a = 1, b = DEFAULT WHERE x.c = 2") else { panic!() };
    assert_eq!(update.alias.unwrap().text, "x");
    assert!(update.assignments[1].1.is_none());
    let Statement::Delete(delete) = statement("DELETE FROM t") else { panic!() };
    assert_eq!(delete.selection, None);
    let Statement::Explain { analyze, statement: inner } = statement("EXPLAIN (ANALYZE) DELETE FROM t") else {
        panic!()
    };
    assert_eq!((analyze, inner.kind()), (true, "DELETE"));
}

#[test]
fn unimplemented_statements_fail_as_unsupported() {
    for text in [
        "BEGIN",
        "SHOW TABLES",
        "GRANT EXECUTE ON TYPE f TO u",
        "SELECT * FROM s.t; SELECT 1",
        "CREATE SCHEMA s CREATE TABLE t (a INT)",
        "MERGE INTO t USING u ON true WHEN NOT MATCHED BY SOURCE THEN DELETE",
    ] {
        let code = refused(text).code;
        let expected = if text.contains(';') { Code::Syntax } else { Code::Unsupported };
        assert_eq!(code, expected, "{text}");
    }
}

#[test]
fn syntax_errors_show_the_position() {
    for (text, place) in [
        ("SELECT * FORM t", "line 1, column 15"),
        ("SELECT *\nFROM t WHERE", "line 2, column 13"),
        ("SELECT 'abc", "line 1, column 8"),
        ("SELEC 1", "line 1, column 1"),
        ("SELECT 1; SELECT 2", "line 1, column 11"),
        ("INSERT INTO t VALUES (1", "line 1, column 24"),
        ("DROP TABLE", "line 1, column 11"),
        ("EXPLAIN EXPLAIN SELECT 1", "line 1, column 9"),
    ] {
        let error = refused(text);
        assert_eq!(error.code, Code::Syntax, "{text}: {error}");
        assert!(error.message.contains(place), "{text}: {error}");
        assert!(error.message.contains('^'), "{text}: {error}");
    }
    assert_eq!(refused("SELEC 1").hint.as_deref(), Some("did you mean SELECT?"));
    for text in ["", "  ", ";", "-- nothing"] {
        assert_eq!(refused(text).code, Code::Syntax);
    }
}

#[test]
fn deep_and_long_statements_parse_or_fail_cleanly() {
    let nested = |depth: usize| format!("SELECT {}1{}", "(".repeat(depth), ")".repeat(depth));
    assert!(parse(&nested(30)).is_ok());
    assert_eq!(refused(&nested(100)).code, Code::LimitExceeded);
    assert_eq!(refused(&nested(500)).code, Code::LimitExceeded);
    assert!(parse(&format!("SELECT * FROM t WHERE a = 0{}", " OR a = 1".repeat(10_000))).is_ok());
    assert!(parse(&format!("SELECT * FROM t WHERE a = 0{}", " AND a = 1 OR b = 2".repeat(9_000))).is_ok());
    assert!(parse(&format!("SELECT 1{}", " + 1".repeat(4_000))).is_ok());
    assert!(parse(&format!("SELECT 1{}", " UNION ALL SELECT 1".repeat(1_000))).is_ok());
    // Inserting tokens takes linear time, however many insertions there are.
    assert!(parse(&format!("SELECT 1{}", ", trim(FROM a)".repeat(30_000))).is_ok());
    // Each column would get a copy of the query.
    let pair = |n: usize| (vec!["a"; n].join(", "), vec!["1"; n].join(", "));
    let set = |(names, values): (String, String)| format!("UPDATE t SET ({names}) = (SELECT {values})");
    assert!(parse(&set(pair(400))).is_ok());
    assert_eq!(refused(&set(pair(50_000))).code, Code::LimitExceeded);
    // Naming constraints and resolving key columns take quadratic time, so their numbers are limited first.
    let checks = ", CHECK (a > 0)".repeat(20_000);
    assert_eq!(refused(&format!("CREATE TABLE t (a INT PRIMARY KEY{checks})")).code, Code::InvalidStatement);
    let columns: Vec<String> = (0..60_000).map(|at| format!("c{at}")).collect();
    let table =
        format!("CREATE TABLE t ({} INT, PRIMARY KEY ({}))", columns.join(" INT, "), columns[..10_000].join(", "));
    assert_eq!(refused(&table).code, Code::InvalidStatement);
    // The partial tree is dropped safely after a syntax error at the end.
    assert_eq!(refused(&format!("SELECT * FROM t WHERE a = 0{} OR", " OR a = 1".repeat(19_000))).code, Code::Syntax);
    // These ambiguous constructs would take the parser years; they must fail at once.
    for text in ["SELECT * FROM (", "SELECT position(", "SELECT interval ", "(SELECT * FROM (("] {
        assert_eq!(refused(&text.repeat(40)).code, Code::LimitExceeded, "{text}");
    }
    for text in ["CASE WHEN a THEN ", "CAST(", "f(", "ARRAY[", "current_date(", "extract(", "NOT "] {
        let code = refused(&format!("SELECT {}", text.repeat(45))).code;
        assert!(matches!(code, Code::Syntax | Code::LimitExceeded), "{text}");
    }
}

#[test]
fn long_operator_chains_are_parsed_into_balanced_trees() {
    let Statement::Query(query) = statement(&format!("SELECT * FROM t WHERE a = 0{}", " OR a = 1".repeat(9_999)))
    else {
        panic!()
    };
    let sqlparser::ast::SetExpr::Select(select) = *query.body else { panic!() };
    fn depth(expr: &sqlparser::ast::Expr) -> usize {
        match expr {
            sqlparser::ast::Expr::BinaryOp { left, right, .. } => 1 + depth(left).max(depth(right)),
            _ => 0,
        }
    }
    assert_eq!(depth(&select.selection.unwrap()), 15);
}

/// The words and symbols from which random statements are built.
const VOCABULARY: &str = r#"SELECT FROM WHERE INSERT INTO VALUES UPDATE SET DELETE AND OR NOT NULL IN IS BETWEEN LIKE CASE
    WHEN THEN ELSE END UNION ALL EXCEPT JOIN ON LEFT USING GROUP BY ORDER LIMIT WITH AS CREATE TABLE INDEX DROP EXPLAIN
    ANALYZE DISTRIBUTED GLOBALLY PRIMARY KEY INT TEXT DEFAULT CONFLICT DO NOTHING REPLACE EXISTS CAST INTERVAL DATE ARRAY OVER
    PARTITION POSITION t a b "Q" 'x' 1 - 1.5 ? $1 ( ) , . * = < > || :: [ ] + / ; ' " -- /* */ E'\ $$ X' U&' @ #"#;

fn vocabulary() -> impl Strategy<Value = String> {
    let words: Vec<&str> = VOCABULARY.split_whitespace().chain(["\n"]).collect();
    proptest::collection::vec(proptest::sample::select(words), 0..40).prop_map(|words| words.join(" "))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn any_text_is_parsed_or_refused(text in any::<String>()) {
        let _ = parse(&text);
    }

    #[test]
    fn any_words_are_parsed_or_refused(text in vocabulary()) {
        let _ = parse(&text);
    }

    #[test]
    fn mutated_statements_are_parsed_or_refused(at in 0usize..200, insert in vocabulary(), cut in 0usize..20) {
        let text = "INSERT INTO t (a, b) SELECT x.a, CASE WHEN y.b > 1.5 THEN 'p' ELSE NULL END FROM x JOIN y ON x.a = y.a \
                    WHERE x.c IN (1, 2) GROUP BY x.a HAVING count(*) > ? ORDER BY 1 LIMIT 3 ON CONFLICT DO NOTHING";
        let at = at.min(text.len());
        let after = (at + cut).min(text.len());
        let _ = parse(&format!("{}{insert}{}", &text[..at], &text[after..]));
    }

    #[test]
    fn simple_statements_are_queries_or_dml(text in vocabulary()) {
        if can_parse_on_small_stack(&text) && let Ok(parsed) = parse(&text) {
            prop_assert!(matches!(parsed.statement, Statement::Query(_) | Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_)));
        }
    }
}

#[test]
fn operands_that_would_be_copied_too_often_or_too_deeply_are_refused() {
    let chain = vec!["a"; 10_000].join(" OR ");
    for condition in [format!("a{}", " ISNULL".repeat(1_000)), format!("({chain}) IS DISTINCT FROM b")] {
        assert_eq!(parse(&format!("SELECT {condition}")).unwrap_err().code, Code::LimitExceeded);
    }
    assert!(parse(&format!("SELECT {}", vec!["a IS DISTINCT FROM b"; 1_000].join(" OR "))).is_ok());
}
