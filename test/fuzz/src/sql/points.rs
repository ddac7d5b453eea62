//! Fuzzes point statements and their parameters, as a fiber compiles and binds them.

use crud::RowWriter;
use crud::wire::Op;
use model::msgpack::Reader;
use model::{Distribution, Value};
use sql::cluster::Schema;
use sql::front::point::{BindOutcome, BoundPlan, recognise};
use sql::front::{can_parse_on_small_stack, parse};
use std::sync::Arc;

/// The byte that separates the SQL text from its parameters.
const END_OF_TEXT: u8 = 0;

pub fn run(data: &[u8]) {
    thread_local!(static SCHEMA: Arc<dyn Schema> = super::cluster().node(0).schema());
    let end = data.iter().position(|byte| *byte == END_OF_TEXT).unwrap_or(data.len());
    let (text, params) = (std::str::from_utf8(&data[..end]), data.get(end + 1..).unwrap_or_default());
    let Some(text) = text.ok().filter(|text| can_parse_on_small_stack(text)) else { return };
    let schema = SCHEMA.with(Arc::clone);
    let Some(plan) = parse(text).ok().and_then(|parsed| recognise(&parsed, &*schema)) else { return };
    let buckets = match &plan.layout.table.distribution {
        Distribution::Sharded { tier, .. } => schema.bucket_count(tier).unwrap_or(0),
        Distribution::Global => 0,
    };
    let mut bound = BoundPlan::default();
    if plan.bind(params, &RowWriter::new(&plan.layout, buckets), &mut bound) != Ok(BindOutcome::Ready) {
        return;
    }
    for at in 0..bound.len() {
        let mut operation = Vec::new();
        plan.write_operation(&bound, at, &mut operation);
        Op::read(&mut Reader::new(&operation)).expect("a written operation can be decoded");
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let text = |text: &str| Value::Text(text.into());
    let statements = [
        ("SELECT * FROM t WHERE a = ?", vec![Value::Integer(1)]),
        ("SELECT b, c FROM t WHERE a IN (1, ?, $1) AND f = true AND c >= 1.5", vec![Value::Integer(3)]),
        ("SELECT b FROM t WHERE a = $1 AND b < $2 AND e = $3", vec![Value::Integer(1), text("y"), Value::Double(0.5)]),
        ("SELECT * FROM g WHERE a = ? AND b = ?", vec![Value::Integer(1), text("x")]),
        ("INSERT INTO t VALUES (?, ?, 1.5, '2013-01-01 05:00', 0.5, true)", vec![Value::Integer(9), Value::Null]),
        ("INSERT INTO g (b, a) VALUES (?, 3), ('z', 4) ON CONFLICT DO NOTHING", vec![text("w")]),
        ("UPDATE t SET b = ?, c = 7, e = 1 WHERE a = ?", vec![text("new"), Value::Integer(1)]),
        ("UPDATE t SET c = c + ? WHERE a = 1", vec![Value::Integer(1)]),
        ("DELETE FROM t WHERE a = ?", vec![Value::Double(4.6)]),
        ("DELETE FROM g WHERE a = 1 AND b = 'x'", vec![]),
    ];
    let joined = |(text, params): (&str, Vec<Value>)| {
        let mut seed = [text.as_bytes(), &[END_OF_TEXT]].concat();
        Value::Array(params).write_external(&mut seed);
        seed
    };
    statements.into_iter().map(joined).collect()
}
