//! Builds the rows of `_pico_query`, which has the same content as `picodata.queries`.

use super::running;
use model::{Error, Result, RoleId, Value};
use serde::Deserialize;
use serde::de::IgnoredAny;

#[derive(Deserialize)]
struct QueryInfo {
    id: String,
    instance: String,
    session: i64,
    /// The user who runs the query; None from older builds, which do not send it.
    user: Option<String>,
    text: String,
    seconds: f64,
    seconds_left: f64,
}

/// Lists the statements of one user, or of all, on the instances that respond. Must run on a fiber of the tx thread.
pub fn rows(user_filter: Option<RoleId>) -> Result<Vec<Vec<Value>>> {
    let mut rows = Vec::new();
    for answer in running::list_all(user_filter)?.into_iter().filter_map(|(_, answer)| answer.ok()) {
        let (listed, _): (Vec<QueryInfo>, IgnoredAny) = rmp_serde::from_slice(&answer)
            .map_err(|error| Error::internal(format!("cannot decode a list of queries: {error}")))?;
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
