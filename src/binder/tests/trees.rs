//! The typed trees of some statements, and the binder's limits. `UPDATE_GOLDENFILES=1` rewrites `tests/trees`.

mod session;

use binder::{Binder, Catalog};
use model::Value;
use model::budget::{Budget, Exceeded};
use model::msgpack::Reader;
use postgres::values::Style;
use scalar::evaluate::Inputs;
use scalar::table::Volatility;
use scalar::{Expr, Type, encoding};
use session::Session;
use sql_syntax::dialect::PicodataDialect;
use sqlparser::parser::Parser;

fn session() -> Session {
    let mut session = Session::new();
    session.answer("CREATE TABLE t (id int PRIMARY KEY, price numeric(8,2), s varchar(3), at timestamptz)").unwrap();
    session
}

fn expression(text: &str, target: Option<&Type>) -> model::Result<Expr> {
    let parsed = Parser::new(&PicodataDialect).try_with_sql(text).unwrap().parse_expr().unwrap();
    let session = session();
    Binder::new(&session, &Style::default(), Vec::new()).bind_expression(
        &parsed,
        &session.table(&["t".into()]).unwrap(),
        target,
    )
}

impl goldenscript::Runner for Session {
    type Command = goldenscript::Command;

    fn run(
        &mut self,
        command: &Self::Command,
        _: &goldenscript::Context,
    ) -> Result<String, Box<dyn std::error::Error>> {
        Ok(match self.bind(&command.name) {
            Ok(bound) => bound.to_string(),
            Err(error) => format!("{} at {:?}: {error}", error.sqlstate(), error.location()),
        })
    }
}

#[test]
fn queries_have_these_trees() {
    goldenscript::run(&mut session(), "tests/trees").unwrap();
}

#[test]
fn an_expression_has_the_same_tree_in_a_query_and_alone() {
    let alone = expression("price * 2 > '10'", None).unwrap();
    assert_eq!(alone, session().bind("SELECT price * 2 > '10' FROM t").unwrap().query.outputs[0].value);
    assert_ne!(expression("price * 2.0", None), expression("price * 2.00", None));
}

#[test]
fn an_expression_alone_reads_one_row() {
    for (text, sqlstate) in
        [("max(id)", "42803"), ("rank() OVER ()", "42P20"), ("(SELECT 1)", "0A000"), ("unnest(ARRAY[1])", "0A000")]
    {
        assert_eq!(expression(text, None).unwrap_err().sqlstate(), sqlstate, "{text}");
    }
}

#[test]
fn an_assignment_does_not_truncate() {
    let assigned = expression("id", Some(&expression("s", None).unwrap().ty)).unwrap();
    let value =
        |id| Inputs::new(&[Value::Integer(id)], &[], &Style::default()).evaluate(&assigned).map(|it| it.into_owned());
    assert_eq!(value(123), Ok(Value::Text("123".into())));
    assert_eq!(value(1234).unwrap_err().sqlstate(), "22001");
    assert_eq!(expression("s", Some(&Type::INT4)).unwrap_err().sqlstate(), "42804");
}

#[test]
fn casts_count_for_volatility() {
    use Volatility::{Immutable, Stable, Volatile};
    for (text, expected) in
        [("s || id", Immutable), ("s || at", Stable), ("at::date", Stable), ("id + random()", Volatile)]
    {
        assert_eq!(expression(text, None).unwrap().volatility(), expected, "{text}");
    }
}

#[test]
fn a_tree_is_read_back_only_from_all_its_bytes() {
    let text =
        "ROW(nullif(id, 1) IN (2, 3), '{{2024-01-01}}'::date[]::text[], 'ok'::mood, interval '1' day, price, s, 1.50)";
    let (tree, mut bytes) = (expression(text, None).unwrap(), Vec::new());
    encoding::write_expr(&tree, &mut bytes);
    assert_eq!(encoding::read_expr(&mut Reader::new(&bytes)), Ok(tree));
    assert!((0..bytes.len()).all(|end| encoding::read_expr(&mut Reader::new(&bytes[..end])).is_err()));
}

#[test]
fn deep_and_doubling_statements_are_refused() {
    let doubling = |list: &str| {
        let queries: String = (0..40).map(|at| format!(", q{} AS (SELECT {list} FROM q{at} q)", at + 1)).collect();
        format!("WITH q0 AS (SELECT 1){queries} SELECT 1")
    };
    let texts = [format!("SELECT 1{}", " + 1".repeat(2_000)), doubling("*, *"), doubling("q a, q b")];
    let bind_all = move || texts.map(|text| session().bind(&text).map(drop).unwrap_err().sqlstate().to_owned());
    assert_eq!(std::thread::Builder::new().stack_size(32 << 20).spawn(bind_all).unwrap().join().unwrap(), ["54001"; 3]);
}

#[test]
fn binding_stops_at_the_deadline() {
    let text = format!("SELECT 1{}", ", 1 + 1".repeat(10_000));
    let (query, session) =
        (Parser::new(&PicodataDialect).try_with_sql(&text).unwrap().parse_query().unwrap(), session());
    let budget = Budget { stop: Default::default(), deadline: std::time::Instant::now(), memory_bytes_max: 1 << 30 };
    let bind = || Binder::new(&session, &Style::default(), Vec::new()).bind_query(&query).is_ok();
    assert!(matches!(budget.run(bind), Err(Exceeded::Timeout)));
}
