//! Serves a cluster in memory to `test/cluster/binding`. Each line of the input and of the output is JSON.
//!
//! A request is `["reset", replicasets]`, `["run", text]` for the usual front end, or `["bind", text]` for the binder.
//! The binder's results have the text of each value, and the type in place of each column's name.

use binder::Binder;
use datafusion::logical_expr::planner::ContextProvider;
use datafusion::logical_expr::{AggregateUDF, LogicalPlan, ScalarUDF};
use model::msgpack::Reader;
use model::{Result, Value};
use postgres::datetime::DateOrder;
use postgres::values::Style;
use scalar::{Expr, Operation, Type};
use serde_json::json;
use sql::testing::Session;
use sql_cluster::Schema;
use sql_cluster::result::StatementResult;
use sql_engine::planning::Planner;
use sqlparser::ast::Query;
use std::sync::Arc;

struct PrintingPlanner;

impl Planner for PrintingPlanner {
    fn functions(&self) -> (Vec<Arc<ScalarUDF>>, Vec<Arc<AggregateUDF>>) {
        sql_planner::functions()
    }

    fn plan(
        &self,
        names: &dyn ContextProvider,
        schema: &dyn Schema,
        query: &Query,
    ) -> Result<(LogicalPlan, Vec<String>)> {
        let style = Style { date_order: Some(DateOrder::Mdy), now_us: Some(schema.now_us()), ..Style::default() };
        let mut bound = Binder::new(&sql_planner::SchemaCatalog(schema), &style, Vec::new()).bind_query(query)?;
        let types = bound.query.fields().iter().map(|field| format!("{:#}", field.ty.without_modifier())).collect();
        for output in &mut bound.query.outputs {
            output.value = Expr::new(Operation::CastViaText, [output.value.clone()], Type::TEXT);
        }
        Ok((sql_planner::plan(&bound, &[], &style, names)?, types))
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
    let new_cluster = |replicasets| Session::pair_with_planner(replicasets, Arc::new(PrintingPlanner)).map(Arc::new);
    let (runtime, mut sessions) = (sql_engine::runtime(1).unwrap(), new_cluster(1));
    for (number, line) in std::io::stdin().lines().enumerate() {
        let (verb, text): (String, String) = serde_json::from_str(&line.unwrap()).unwrap();
        if verb == "reset" {
            sessions = new_cluster(text.parse().unwrap());
            println!("null");
            continue;
        }
        let session = sessions[usize::from(verb == "bind")].clone();
        // On a thread of the runtime: planning needs a deep stack.
        println!(
            "{}",
            runtime.block_on(runtime.spawn(async move { reply(session.run(number, &text).await) })).unwrap()
        );
    }
}
