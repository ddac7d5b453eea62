//! Recognises calls of the functions on sequences, and the names of sequences in their arguments.

use crate::server_functions::{Effect, SequenceFunction, effect_of};
use crate::{PUBLIC_SCHEMA, fold_case, literal};
use model::Value;
use model::namespace::stored_name;
use pgcatalog::names::parse_qualified;
use sqlparser::ast::{Expr, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectNamePart};

/// The function on sequences that an expression calls, with its arguments.
pub fn sequence_function_of(expr: &Expr) -> Option<(SequenceFunction, &[FunctionArg])> {
    let Expr::Function(function) = expr else { return None };
    let FunctionArguments::List(list) = &function.args else { return None };
    let [ObjectNamePart::Identifier(name)] = &function.name.0[..] else { return None };
    let Some(Effect::Sequence(called)) = effect_of(&fold_case(name).text) else { return None };
    Some((called, &list.args))
}

/// The name of the sequence in `nextval('name')`.
pub fn nextval_of(expr: &Expr) -> Option<String> {
    let (function, arguments) = sequence_function_of(expr)?;
    named_sequence(arguments).filter(|_| function == SequenceFunction::Next)
}

/// The name of a sequence, if it is the only argument and a constant.
pub fn named_sequence(arguments: &[FunctionArg]) -> Option<String> {
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))] = arguments else { return None };
    let mut argument = argument;
    // Dumps of PostgreSQL have 'name'::regclass or ('name'::text)::regclass.
    while let Expr::Cast { expr: inner, .. } | Expr::Nested(inner) = argument {
        argument = inner;
    }
    match literal::constant_value(argument) {
        Some(Ok(Value::Text(name))) => Some(sequence_name(&name)),
        _ => None,
    }
}

/// Case-folds a sequence name given as a string, and joins it with its schema as the catalog does.
pub fn sequence_name(written: &str) -> String {
    if let Ok([.., schema, name]) = parse_qualified(written).as_deref() {
        return stored_name(schema, name);
    }
    let folded = |name: &str| match name.trim().strip_prefix('"').and_then(|name| name.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => name.trim().to_lowercase(),
    };
    match written.split_once('.') {
        Some((schema, name)) if folded(schema) == PUBLIC_SCHEMA => folded(name),
        _ => folded(written),
    }
}
