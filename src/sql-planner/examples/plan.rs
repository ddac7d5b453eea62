//! Serves a cluster in memory to `test/cluster/binding`. Each line of the input and of the output is JSON.
//!
//! A request is `["reset", replicasets]`, `["run", text]` for the usual front end, or `["bind", text]` for the binder.
//! `["light", text]` is the binder with the light executor, and `["usual light", text]` the usual front end with it.
//! The binder's results have the text of each value, and the type in place of each column's name.

use binder::relation::BoundQuery;
use model::msgpack::Reader;
use model::{ExecutorChoice, Result, Value};
use postgres::datetime::DateOrder;
use postgres::values::Style;
use scalar::{Expr, Operation, Type};
use serde_json::json;
use sql::testing::Session;
use sql_cluster::result::StatementResult;
use sql_planner::BinderPlanner;
use std::sync::Arc;

const PLANNER: BinderPlanner = BinderPlanner {
    style: |_| Some(Style { date_order: Some(DateOrder::Mdy), ..Style::default() }),
    outputs: print_outputs,
};

fn print_outputs(bound: &mut BoundQuery) {
    for output in &mut bound.query.outputs {
        output.name = format!("{:#}", output.value.ty.without_modifier());
        output.value = Expr::new(Operation::CastViaText, [output.value.clone()], Type::TEXT);
    }
}

fn to_json(value: Value) -> serde_json::Value {
    match value {
        Value::Null => json!(null),
        Value::Text(text) => json!(text),
        Value::Array(items) => items.into_iter().map(to_json).collect(),
        other => json!(other.to_string()),
    }
}

fn reply(answer: Result<StatementResult>) -> serde_json::Value {
    match answer {
        Ok(StatementResult::Rows(set)) => {
            let mut reader = Reader::new(&set.rows);
            let rows: Vec<_> = (0..set.count).map(|_| to_json(reader.value().unwrap())).collect();
            json!({"types": set.columns.iter().map(|column| &column.name).collect::<Vec<_>>(), "rows": rows})
        }
        Ok(_) => json!({"types": [], "rows": []}),
        Err(error) => json!({"sqlstate": error.sqlstate(), "message": error.message}),
    }
}

fn main() {
    let new_cluster = |replicasets| Session::pair_with_planner(replicasets, Arc::new(PLANNER)).map(Arc::new);
    let (runtime, mut sessions) = (sql_engine::runtime(1).unwrap(), new_cluster(1));
    for (number, line) in std::io::stdin().lines().enumerate() {
        let (verb, text): (String, String) = serde_json::from_str(&line.unwrap()).unwrap();
        if verb == "reset" {
            sessions = new_cluster(text.parse().unwrap());
            println!("null");
            continue;
        }
        let session = sessions[usize::from(verb == "bind" || verb == "light")].clone();
        let choice = if verb.ends_with("light") { ExecutorChoice::Light } else { ExecutorChoice::DataFusion };
        // On a thread of the runtime: planning needs a deep stack.
        println!(
            "{}",
            runtime
                .block_on(runtime.spawn(async move { reply(session.run_with(number, &text, &[], choice).await) }))
                .unwrap()
        );
    }
}
