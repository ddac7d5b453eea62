//! Describes a statement to a PostgreSQL client before it runs: the types of its parameters and of its result.
//!
//! The engine has fewer types than PostgreSQL, and needs the values of parameters to plan a query. So PostgreSQL's
//! rules are applied to the syntax tree, once its names are resolved. They are incomplete, and the engine has the last
//! word: a result column gets PostgreSQL's type only if the engine's values can be sent as that type.
//!
//! | | |
//! |---|---|
//! | `bound`, `casts`, `domains` | for a schema that `uses_binder`, in place of all others |
//! | `statement` | splits a statement into queries and assigned values |
//! | `queries`, `expressions`, `functions` | infer their types |
//! | `rules` | common types, and the results of operators |
//! | `parameters` | the types found so far, and the casts that make the execution use them |

mod bound;
mod casts;
mod domains;
mod expressions;
mod functions;
mod parameters;
mod queries;
mod rules;
mod statement;

pub(crate) use bound::result_fields;

use crate::expand::views::for_binder::restore_for_binder;
use crate::expand::{nextval, overloads};
use crate::parse::Parsed;
use crate::prepared::{NormalizedText, literal_locations};
use crate::queries::QueryEngine;
use crate::routine::typed::walk_whole_statement;
use crate::statement::Statement;
use model::{Code, Result, sqlstate};
use parameters::Parameters;
use postgres::types::{Description, Field, Type};
use queries::Inference;
use rules::{InferredType, can_be_sent_as, is_known};
use sql_cluster::Schema;
use sql_syntax::walk::RewritingVisitor;
use sqlparser::ast::{Query, ValueWithSpan};
use sqlparser::tokenizer::Location;
use statement::{Output, StatementQueries};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// A description, with the conditions under which it can be used again.
#[derive(Debug)]
pub struct CacheableDescription {
    pub description: Description,
    /// The version of the definitions that it was made for.
    pub version: u64,
    /// Whether it also holds for the texts that differ only in the values of literals of the same types.
    pub is_general: bool,
}

/// Describes a statement. `given` has the types that the client has chosen for the first parameters.
///
/// Errors: name errors, and most type errors of a statement that returns rows.
pub(super) fn describe(
    engine: &dyn QueryEngine,
    schema: &Arc<dyn Schema>,
    text: &str,
    parsed: &Parsed,
    given: &[Type],
) -> Result<CacheableDescription> {
    if schema.uses_binder() {
        return bound::describe(engine, &**schema, text, parsed, given);
    }
    let parameters = Parameters::new(parsed, given, &**schema);
    let declared = parameters.types().to_vec();
    let parts = StatementQueries::of(&parsed.statement, engine, schema, text, &declared)?;
    let mut inference = Inference::new(engine, schema, parameters);
    let mut inferred = parts.infer(&mut inference)?;
    if parsed.params_count > 0 {
        // An expression may precede the one that decides the type of its parameter.
        inference.parameters.default_to_text();
        inferred = parts.infer(&mut inference)?;
        for placeholder in overloads::placeholders_in_overloaded_calls(&parsed.statement, &**schema)? {
            inference.parameters.keep_type(&placeholder);
        }
    }
    let fields = match parts.output {
        Output::Nothing => None,
        Output::Fixed(fields) => Some(fields.into()),
        Output::Query { mut query, names } => {
            inference.parameters.substitute_samples(&mut query)?;
            let planned = nextval::stub_nextval(&mut query, &**schema).and_then(|()| engine.fields(schema, &query));
            let planned = match planned {
                // The engine may need the real value of a parameter. The execution reports the error if it remains.
                Err(error)
                    if parsed.params_count > 0
                        && error.code != Code::NoSuchFunction
                        && error.sqlstate() != sqlstate::GROUPING_ERROR
                        && inferred.iter().all(|column| column.ty != rules::NOT_INFERRED) =>
                {
                    names.into_iter().map(|name| Field::new(name, Type::UNKNOWN)).collect()
                }
                planned => planned?,
            };
            let inferred = inferred.into_iter().chain(std::iter::repeat(InferredType::of(rules::NOT_INFERRED)));
            Some(planned.into_iter().zip(inferred).map(|(field, inferred)| refined(field, inferred)).collect())
        }
    };
    let typed_text = inference.parameters.typed_text(text);
    let is_general = typed_text.is_none() && !inference.reads_fields && are_literals_values(text, &parsed.statement)?;
    let parameters = inference.parameters.into_types();
    let (used_count, sized_parameters) = (parsed.params_count, Vec::new());
    let description = Description { parameters, used_count, fields, typed_text, sized_parameters };
    Ok(CacheableDescription { description, version: schema.definitions_version(), is_general })
}

/// See `TypeInference::argument_types`.
pub(super) fn argument_types(
    engine: &dyn QueryEngine,
    schema: &Arc<dyn Schema>,
    mut probe: Query,
    placeholders: &[Type],
) -> Result<BTreeMap<usize, Vec<Type>>> {
    engine.resolve(&**schema, &mut probe)?;
    let mut inference = Inference::new(engine, schema, Parameters::of_types(placeholders));
    inference.query(&probe, &[])?;
    Ok(inference.probed_calls)
}

/// See `TypeInference::placeholder_types`.
pub(super) fn placeholder_types(
    engine: &dyn QueryEngine,
    schema: &Arc<dyn Schema>,
    mut query: Query,
    count: usize,
) -> Result<Vec<Option<Type>>> {
    if schema.uses_binder() {
        restore_for_binder(&mut query, &**schema)?;
    }
    parameter_types(engine, schema, &Statement::Query(Box::new(query)), &vec![rules::UNTYPED; count])
}

/// Like `placeholder_types`, for any statement. The placeholders to infer are `Type::UNKNOWN` in `declared`.
pub(super) fn parameter_types(
    engine: &dyn QueryEngine,
    schema: &Arc<dyn Schema>,
    statement: &Statement,
    declared: &[Type],
) -> Result<Vec<Option<Type>>> {
    if schema.uses_binder() {
        return bound::parameter_types(engine, &**schema, statement, declared);
    }
    let parts = StatementQueries::of(statement, engine, schema, "", declared)?;
    let mut inference = Inference::new(engine, schema, Parameters::of_types(declared));
    parts.infer(&mut inference)?;
    Ok(inference.parameters.types().iter().map(|ty| is_known(*ty).then_some(*ty)).collect())
}

/// Gives a column of the engine's result the type that PostgreSQL would infer, if its values can be sent as that.
fn refined(planned: Field, inferred: InferredType) -> Field {
    match planned.ty {
        ty if is_known(inferred.ty) && can_be_sent_as(ty, inferred.ty) => {
            let is_padded = inferred.is_padded && matches!(inferred.ty, Type::NUMERIC | Type::NUMERIC_ARRAY);
            Field { ty: inferred.ty, modifier: inferred.modifier, source: inferred.source, is_padded, ..planned }
        }
        Type::UNKNOWN => Field { ty: Type::TEXT, ..planned },
        _ => planned,
    }
}

/// Whether each literal that normalizing takes out of the text is a value, unlike the length in `VARCHAR(20)`.
fn are_literals_values(text: &str, statement: &Statement) -> Result<bool> {
    struct Values(HashSet<Location>);
    impl RewritingVisitor for Values {
        fn enter_value(&mut self, value: &mut ValueWithSpan) -> Result<()> {
            self.0.insert(value.span.start);
            Ok(())
        }
    }
    let Ok(text) = NormalizedText::new(text) else { return Ok(false) };
    let mut values = Values(HashSet::new());
    walk_whole_statement(&mut statement.clone(), &mut values)?;
    Ok(literal_locations(&text).all(|location| values.0.contains(&location)))
}
