//! Makes the calls of the functions on sequences that remain in a plan, such as those with computed arguments.

use super::RunningQuery;
use crate::plan::server_calls::early::{self, SequenceUse};
use datafusion::logical_expr::LogicalPlan;
use datafusion::scalar::ScalarValue;
use model::{Code, Error, Result};
use pgcatalog::names::parse_qualified;
use postgres::oids;
use sql_cluster::SequenceCall;
use sql_functions::errors::from_datafusion_error;
use sql_syntax::nextval::sequence_name;
use sql_syntax::server_functions::SequenceFunction;
use std::collections::BTreeMap;

/// The last argument that named a sequence, with the stored name. Finding that of an OID reads all sequences.
pub(super) type SequenceNames = Option<(ScalarValue, String)>;

impl RunningQuery {
    /// Makes the sited calls of a plan, if all can be made before it runs. For EXPLAIN, each gives 1 instead.
    pub(super) async fn make_early_sequence_calls(&self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let uses = early::sequence_uses(&plan).map_err(from_datafusion_error)?;
        if uses.is_empty() {
            return Ok(plan);
        }
        let is_plain = uses.values().all(|it| it.arguments.is_some() && it.function != SequenceFunction::Set);
        let (mut results, mut names) = (BTreeMap::new(), None);
        if is_plain && self.calls.is_explained {
            results.extend(uses.keys().map(|site| (*site, Some(1))));
        } else if !self.calls.is_explained && early::are_early(&plan, &uses).map_err(from_datafusion_error)? {
            for (site, SequenceUse { function, arguments, .. }) in uses {
                let result = match arguments.filter(|all| !all.iter().any(ScalarValue::is_null)) {
                    Some(arguments) => Some(self.call_on_sequence(function, &arguments, &mut names).await?),
                    None => None,
                };
                results.insert(site, result);
            }
        } else {
            return if is_plain { self.check_independent(&uses).map(|()| plan) } else { Ok(plan) };
        }
        early::with_results(plan, &results).map_err(from_datafusion_error)
    }

    /// One call is made for all rows before the next one, so no other may use a sequence that numbers rows.
    fn check_independent(&self, uses: &BTreeMap<u64, SequenceUse>) -> Result<()> {
        let (mut counts, mut numbering, mut names) = (BTreeMap::new(), Vec::new(), None);
        for call in uses.values() {
            let Some(sequence) = call.arguments.iter().flatten().next().filter(|it| !it.is_null()) else { continue };
            let name = self.remembered_name(sequence, &mut names)?;
            if call.is_repeated && call.function == SequenceFunction::Next {
                numbering.push(name.clone());
            }
            *counts.entry(name).or_insert(0_usize) += 1;
        }
        let has_last = uses.values().any(|it| it.function == SequenceFunction::Last);
        if numbering.iter().any(|name| has_last || counts.get(name) != Some(&1)) {
            return Err(Error::new(Code::Unsupported, "nextval for each row of a query is not supported here")
                .with_hint("call it once for each sequence, without currval or lastval"));
        }
        Ok(())
    }

    fn remembered_name(&self, argument: &ScalarValue, names: &mut SequenceNames) -> Result<String> {
        match names {
            Some((known, name)) if known == argument => Ok(name.clone()),
            _ => Ok(names.insert((argument.clone(), self.name_of_sequence(argument)?)).1.clone()),
        }
    }

    /// Makes one call. No argument is NULL.
    pub(super) async fn call_on_sequence(
        &self,
        function: SequenceFunction,
        arguments: &[ScalarValue],
        names: &mut SequenceNames,
    ) -> Result<i64> {
        use ScalarValue::{Boolean, Int64};
        let mut name_of = |sequence: &ScalarValue| self.remembered_name(sequence, names);
        let call = match (function, arguments) {
            (SequenceFunction::Next, [sequence]) => SequenceCall::Next { name: name_of(sequence)? },
            (SequenceFunction::Current, [sequence]) => SequenceCall::Current { name: name_of(sequence)? },
            (SequenceFunction::Set, [sequence, Int64(Some(value)), rest @ ..]) => {
                let is_called = !matches!(rest, [Boolean(Some(false))]);
                SequenceCall::Set { name: name_of(sequence)?, value: *value, is_called }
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
