//! The rows of `_pico_query`: what `picodata.queries` lists.

use super::running;
use model::{Error, Result, RoleId, Value};
use serde::Deserialize;
use serde::de::IgnoredAny;

#[derive(Deserialize)]
struct Listed {
    id: String,
    instance: String,
    session: i64,
    /// Older builds do not tell.
    user: Option<String>,
    text: String,
    seconds: f64,
    seconds_left: f64,
}

/// The statements of one user, or of all, on the instances that answer. On a fiber of the tx thread.
pub fn rows(of: Option<RoleId>) -> Result<Vec<Vec<Value>>> {
    let mut rows = Vec::new();
    for answer in running::ask_all(of)?.into_iter().filter_map(|(_, answer)| answer.ok()) {
        let (listed, _): (Vec<Listed>, IgnoredAny) =
            rmp_serde::from_slice(&answer).map_err(|error| Error::internal(format!("a list of queries: {error}")))?;
        rows.extend(listed.into_iter().map(|query| {
            vec![
                Value::Text(query.id),
                Value::Text(query.instance),
                Value::Integer(query.session),
                query.user.map_or(Value::Null, Value::Text),
                Value::Text(query.text),
                Value::Double(query.seconds),
                Value::Double(query.seconds_left),
            ]
        }));
    }
    Ok(rows)
}
