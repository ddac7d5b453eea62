//! The syntax tree representation of a call to an interpreted function, passed from the front end to the engine.
//!
//! The engine needs no catalog to plan such a call: its name holds the encoded `Callee`. The dialect has no names in
//! brackets, so no SQL text can contain these forms:
//!
//! | function returns       | in an expression                        |
//! |------------------------|-----------------------------------------|
//! | a value                | `[result type]([call callee](a, b))`    |
//! | a row, or nothing      | `[call callee](a, b)`                   |
//! | a set of one of these  | the same, with `unnest` around the call |
//!
//! In FROM it is `[table]([call callee](a, b))`. The call stays an expression, so that every traversal sees it.

use crate::call::{builtin_call, function, unnamed};
use crate::literal;
use crate::set_functions::UNNEST;
use model::{Code, ColumnType, Error, Result, Value};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sqlparser::ast::{
    AccessExpr, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName, ObjectNamePart,
    TableAlias, TableFactor,
};

/// The field in `(row)."*"`, as which the parser gets `(row).*`.
pub const ALL_FIELDS: &str = "*";

const CALL_PREFIX: &str = "call ";
const VOLATILE_CALL_PREFIX: &str = "volatile call ";
const RESULT_PREFIX: &str = "result ";
const TABLE_NAME: &str = "table";

/// A call of a function that the statement's own instance interprets for each row.
pub struct InterpretedCall {
    /// The catalog's name of the function.
    pub function: String,
    /// One for each input, converted to its type. They may hold further calls.
    pub arguments: Vec<Expr>,
    /// The columns of the result: one for a value, and none for void, which shows as an empty text.
    pub columns: Vec<(String, ColumnType)>,
    pub is_row: bool,
    pub is_set: bool,
    pub is_volatile: bool,
    /// Whether it is volatile, and its body may do more than read and compute.
    pub has_effects: bool,
}

/// An `InterpretedCall` without its arguments.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Callee {
    pub function: String,
    pub columns: Vec<(String, ColumnType)>,
    pub is_row: bool,
    pub is_set: bool,
    pub is_volatile: bool,
    pub has_effects: bool,
    /// Tells a volatile call from equal ones elsewhere in its query. The copies that rewrites make of it keep this.
    pub site: Option<usize>,
}

impl InterpretedCall {
    /// Errors: `Unsupported` for a row whose columns are unknown.
    pub fn into_expr(self) -> Result<Expr> {
        let (callee, call) = self.into_parts()?;
        let element = if callee.is_set { builtin_call(UNNEST, [call]) } else { call };
        callee.whole_value(element)
    }

    /// Returns an item of FROM, which is lateral if the arguments read earlier items.
    ///
    /// Errors: as `into_expr`.
    pub fn into_table(self, alias: TableAlias) -> Result<TableFactor> {
        let (name, args) = (bracketed(TABLE_NAME), unnamed([self.into_parts()?.1]));
        Ok(TableFactor::Function { lateral: false, name, args, with_ordinality: false, alias: Some(alias) })
    }

    fn into_parts(self) -> Result<(Callee, Expr)> {
        let Self { function: name, arguments, columns, is_row, is_set, is_volatile, has_effects } = self;
        if is_row && columns.is_empty() {
            let message = format!("the record that function \"{name}\" returns has no known columns");
            return Err(Error::new(Code::Unsupported, message).with_hint("call it in FROM, and define its columns"));
        }
        let callee = Callee { function: name, columns, is_row, is_set, is_volatile, has_effects, site: None };
        let call = function(callee.name()?, unnamed(arguments));
        Ok((callee, call))
    }
}

impl Callee {
    /// The name under which a tree calls the function.
    pub fn name(&self) -> Result<ObjectName> {
        encoded(if self.is_volatile { VOLATILE_CALL_PREFIX } else { CALL_PREFIX }, self)
    }

    /// The inverse of `name`; None for the name of any other function.
    pub fn named(name: &ObjectName) -> Option<Self> {
        decoded(after_prefix(name, CALL_PREFIX).or_else(|| after_prefix(name, VOLATILE_CALL_PREFIX))?)
    }

    /// Returns the function of an expression that `InterpretedCall::into_expr` has built.
    pub fn of(expr: &Expr) -> Option<Self> {
        let call = match expr {
            Expr::Nested(inner) => return Self::of(inner),
            Expr::Function(call) => call,
            _ => return None,
        };
        let is_unnest = matches!(&call.name.0[..], [ObjectNamePart::Identifier(name)] if name.value == UNNEST);
        match only_argument(call) {
            Some(value) if after_prefix(&call.name, RESULT_PREFIX).is_some() => Self::of(value),
            Some(Expr::Function(set)) if is_unnest => Self::named(&set.name).filter(|callee| callee.is_set),
            _ => Self::named(&call.name),
        }
    }

    /// Returns the value of one row of the result. A row of several columns stays a row.
    pub fn whole_value(&self, element: Expr) -> Result<Expr> {
        match self.columns.first() {
            Some((_, ty)) if !self.is_row => typed(element, *ty),
            _ => Ok(element),
        }
    }

    /// Returns the value of each column of a row of the result, with its name.
    pub fn fields(&self, row: &Expr) -> Result<Vec<(String, Expr)>> {
        let field = |(at, (name, ty)): (usize, &(String, ColumnType))| -> Result<(String, Expr)> {
            let value = builtin_call("get_field", [row.clone(), literal::expression(&Value::Text(field_name(at)))]);
            Ok((name.clone(), typed(value, *ty)?))
        };
        self.columns.iter().enumerate().map(field).collect()
    }
}

/// The engine's name of a column in the row that a function returns, by its position from 0.
pub fn field_name(at: usize) -> String {
    format!("c{at}")
}

pub fn is_call(name: &ObjectName) -> bool {
    after_prefix(name, CALL_PREFIX).is_some() || is_volatile_call(name)
}

pub fn is_volatile_call(name: &ObjectName) -> bool {
    after_prefix(name, VOLATILE_CALL_PREFIX).is_some()
}

/// Returns the call in an item of FROM that `InterpretedCall::into_table` has built.
pub fn call_in_table(factor: &TableFactor) -> Option<(Callee, &Expr)> {
    let TableFactor::Function { name, args, .. } = factor else { return None };
    match &args[..] {
        [FunctionArg::Unnamed(FunctionArgExpr::Expr(call @ Expr::Function(called)))]
            if after_prefix(name, TABLE_NAME).is_some() =>
        {
            Some((Callee::named(&called.name)?, call))
        }
        _ => None,
    }
}

/// Returns the declared type and the value, if the call only gives a function's result its type.
pub fn typed_result(call: &Function) -> Option<(ColumnType, &Expr)> {
    Some((decoded(after_prefix(&call.name, RESULT_PREFIX)?)?, only_argument(call)?))
}

/// Returns the row of `(row).*`.
pub fn expanded_row(expr: &Expr) -> Option<&Expr> {
    let Expr::CompoundFieldAccess { root, access_chain } = expr else { return None };
    matches!(&access_chain[..], [AccessExpr::Dot(Expr::Identifier(field))] if field.value == ALL_FIELDS)
        .then_some(&**root)
}

fn typed(value: Expr, ty: ColumnType) -> Result<Expr> {
    Ok(function(encoded(RESULT_PREFIX, &ty)?, unnamed([value])))
}

fn only_argument(call: &Function) -> Option<&Expr> {
    let FunctionArguments::List(list) = &call.args else { return None };
    match &list.args[..] {
        [FunctionArg::Unnamed(FunctionArgExpr::Expr(value))] => Some(value),
        _ => None,
    }
}

fn bracketed(name: &str) -> ObjectName {
    ObjectName::from(vec![Ident::with_quote('[', name)])
}

fn after_prefix<'n>(name: &'n ObjectName, prefix: &str) -> Option<&'n str> {
    match &name.0[..] {
        [ObjectNamePart::Identifier(name)] if name.quote_style == Some('[') => name.value.strip_prefix(prefix),
        _ => None,
    }
}

fn encoded<T: Serialize>(prefix: &str, value: &T) -> Result<ObjectName> {
    let digits: String = wire::message::encode(value)?.iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(bracketed(&format!("{prefix}{digits}")))
}

fn decoded<T: DeserializeOwned>(digits: &str) -> Option<T> {
    let bytes = literal::hex(digits)?;
    wire::message::decode(&bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parts::alias;

    fn call(is_row: bool, is_set: bool) -> InterpretedCall {
        let columns = vec![("tags".to_owned(), ColumnType::Uuid.array())];
        InterpretedCall {
            function: "f".to_owned(),
            arguments: Vec::new(),
            columns,
            is_row,
            is_set,
            is_volatile: true,
            has_effects: true,
        }
    }

    #[test]
    fn every_shape_of_a_call_keeps_its_callee() {
        for (is_row, is_set) in [(false, false), (false, true), (true, false), (true, true)] {
            let callee = call(is_row, is_set).into_parts().unwrap().0;
            assert_eq!(Callee::of(&call(is_row, is_set).into_expr().unwrap()).as_ref(), Some(&callee));
            let table = call(is_row, is_set).into_table(alias("f")).unwrap();
            assert_eq!(call_in_table(&table).unwrap().0, callee);
        }
    }
}
