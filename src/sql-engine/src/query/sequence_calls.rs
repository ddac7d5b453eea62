//! Makes the calls of the functions on sequences that remain in a plan, such as those with computed arguments.

use super::RunningQuery;
use datafusion::scalar::ScalarValue;
use model::{Code, Error, Result};
use pgcatalog::names::parse_qualified;
use postgres::oids;
use sql_cluster::SequenceCall;
use sql_syntax::nextval::sequence_name;
use sql_syntax::server_functions::SequenceFunction;

impl RunningQuery {
    /// Makes one call. No argument is NULL.
    pub(super) async fn call_on_sequence(&self, function: SequenceFunction, arguments: &[ScalarValue]) -> Result<i64> {
        use ScalarValue::{Boolean, Int64};
        let call = match (function, arguments) {
            (SequenceFunction::Next, [sequence]) => SequenceCall::Next { name: self.name_of_sequence(sequence)? },
            (SequenceFunction::Current, [sequence]) => SequenceCall::Current { name: self.name_of_sequence(sequence)? },
            (SequenceFunction::Set, [sequence, Int64(Some(value)), rest @ ..]) => {
                let is_called = !matches!(rest, [Boolean(Some(false))]);
                SequenceCall::Set { name: self.name_of_sequence(sequence)?, value: *value, is_called }
            }
            (SequenceFunction::Last, []) => SequenceCall::Last,
            _ => return Err(wrong_types()),
        };
        self.site.cluster.call_sequence(call, self.site.deadline).await
    }

    /// The argument is a name as SQL writes it, or the OID of a `regclass`.
    fn name_of_sequence(&self, argument: &ScalarValue) -> Result<String> {
        let ScalarValue::Int64(Some(oid)) = argument else {
            let written = argument.try_as_str().flatten().ok_or_else(wrong_types)?;
            if let Ok([database, _, _]) = parse_qualified(written).as_deref() {
                self.site.schema.check_database_of_sequence(database)?;
            }
            return Ok(self.find_sequence(written));
        };
        let schema = &self.site.schema;
        let has_oid =
            |name: &String| schema.sequence(name).is_some_and(|it| i64::from(oids::of_sequence(it.id)) == *oid);
        let found = schema.sequence_names().into_iter().find(has_oid);
        found.ok_or_else(|| Error::new(Code::NoSuchTable, format!("there is no sequence with OID {oid}")))
    }

    /// Returns the stored name for a name that was not known when the statement was parsed.
    fn find_sequence(&self, written: &str) -> String {
        let (schema, name) = (&self.site.schema, sequence_name(written));
        if let Ok([alias, bare]) = parse_qualified(written).as_deref()
            && alias == model::temporary::ALIAS
            && let Some(own) = schema.search_path().temporary()
        {
            return model::namespace::stored_name(own, bare);
        }
        let has_schema = parse_qualified(written).is_ok_and(|parts| parts.len() > 1);
        if has_schema || schema.has_plain_names() || schema.split_name(&name).1 != name {
            return name;
        }
        let path = schema.search_path();
        path.find(&name, |stored| schema.has_relation(stored)).unwrap_or_else(|| path.name_of_missing(&name))
    }
}

fn wrong_types() -> Error {
    Error::internal("a function on sequences has arguments of the wrong types")
}
