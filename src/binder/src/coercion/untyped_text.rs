//! Values that PostgreSQL takes for text because nothing gives them a type, and that picodata has always let stand for
//! another type. Where text does not fit, a lenient catalog casts them:
//!
//! | | example |
//! |---|---|
//! | a *null column*, which holds only NULL | `a = 1` over `(SELECT NULL AS a)` |
//! | a choice among NULLs | `coalesce(NULL, NULL) + 1` |
//! | an array of literals | `id = ANY (ARRAY['1', '2'])`, `sizes \|\| ARRAY[]` |
//! | a string beside an array of strings | `tags \|\| 'new'` |

use super::implicit_common_type;
use crate::Binder;
use crate::expressions::untyped;
use crate::overloads::{array_constructor, is_listed};
use crate::relation::{AggregateCall, Query, Source, SubqueryKind};
use model::{Result, Value};
use scalar::types::Category;
use scalar::{Base, ColumnId, Expr, Operation, Type};

/// The characters that may precede the first brace of an array: white space, and bounds such as `[0:1]=`.
const BEFORE_BRACE: &str = " \t\n\r\x0b\x0c[]:=+-0123456789";

fn is_null(value: &Expr) -> bool {
    value.as_constant() == Some(&Value::Null)
}

fn is_array_of_literals(value: &Expr) -> bool {
    matches!(value.operation, Operation::Call(entry) if entry.id == "array(any)")
        && value.ty.element() == Some(&Type::TEXT)
        && value.operands.iter().all(|item| matches!(item.operation, Operation::Constant(_) | Operation::Parameter(_)))
}

impl Binder<'_> {
    /// Whether a value is a null column, a subquery that returns one, or a choice among NULLs.
    pub(crate) fn is_untyped_null(&self, value: &Expr) -> bool {
        if value.ty != Type::TEXT || !self.catalog.is_lenient() {
            return false;
        }
        match value.operation {
            Operation::Column(id) => self.columns[id.0].is_always_null,
            Operation::Subquery(at) if self.subqueries[at].kind == SubqueryKind::Scalar => {
                self.subqueries[at].columns.iter().any(|id| self.columns[id.0].is_always_null)
            }
            // Each condition is followed by its result, and ELSE is alone.
            Operation::Case => value.operands.chunks(2).filter_map(<[_]>::last).all(|it| self.is_null_text(it)),
            Operation::Coalesce => value.operands.iter().all(|it| self.is_null_text(it)),
            Operation::Call(entry) if matches!(entry.id.as_str(), "greatest(any)" | "least(any)") => {
                value.operands.iter().all(|it| self.is_null_text(it))
            }
            _ => false,
        }
    }

    /// Whether an output makes a null column.
    fn is_null_text(&self, value: &Expr) -> bool {
        value.ty == Type::TEXT && (is_null(value) || self.is_untyped_null(value))
    }

    pub(crate) fn new_column_for(&mut self, value: &Expr) -> ColumnId {
        let id = self.new_column(value.ty.clone());
        self.columns[id.0].is_always_null = self.is_null_text(value);
        id
    }

    /// Whether an aggregate or a window function makes a null column.
    pub(crate) fn returns_null_text(&self, call: &AggregateCall) -> bool {
        matches!(&call.arguments[..], [only] if self.is_null_text(only))
            && is_listed(&call.entry.signature.name, "any_value first_value lag last_value lead max min")
    }

    pub(crate) fn has_null_column(&self, source: &Source, position: usize) -> bool {
        let of_query = |query: &Query| query.outputs.get(position).is_some_and(|it| self.is_null_text(&it.value));
        match source {
            Source::Values(rows) => rows.iter().all(|row| self.is_null_text(&row[position])),
            Source::Derived(query) => of_query(query),
            Source::SetOperation { operands, .. } => operands.iter().all(of_query),
            Source::With(at) => {
                self.with_queries[*at].as_ref().is_some_and(|it| it.recursion.is_none() && of_query(&it.query))
            }
            _ => false,
        }
    }

    /// The lists of types to try for the arguments of a call. Such a value is like another argument, or else one of
    /// the types that most functions take.
    pub(crate) fn types_for_untyped_text(&self, name: &str, values: &[Expr]) -> Vec<Vec<Type>> {
        let is_untyped = |value: &Expr| self.is_untyped_null(value) || is_array_of_literals(value);
        if !values.iter().any(is_untyped) {
            return Vec::new();
        }
        let with = |ty: Type| {
            let retyped = |value: &Expr| match value {
                _ if self.is_untyped_null(value) => ty.clone(),
                _ if is_array_of_literals(value) => ty.element().unwrap_or(&ty).clone().array(),
                _ => value.ty.clone(),
            };
            values.iter().map(retyped).collect()
        };
        let other = values.iter().find(|value| !is_untyped(value) && !value.ty.is_unknown()).map(|value| &value.ty);
        // A NULL is appended to an array.
        let other = other.map(|ty| ty.element().filter(|_| name == "||").unwrap_or(ty).without_modifier());
        let has_null = values.iter().any(|value| self.is_untyped_null(value));
        let usual = [Type::INT4, Type::BOOL, Type::TEXT.array()].into_iter().filter(|_| has_null);
        other.into_iter().chain(usual).map(with).collect()
    }

    /// Casts such NULLs, and arrays that have nothing but NULL, to the common type of the other values.
    pub(super) fn mix_untyped_nulls(&mut self, values: &mut [&mut Expr], form: &str) -> Result<()> {
        // DISTINCT and ORDER BY have already given a bare NULL the type text.
        let is_of_queries = matches!(form, "UNION" | "INTERSECT" | "EXCEPT");
        let has_only_nulls = |binder: &Self, value: &Expr| {
            binder.is_untyped_null(value)
                || is_of_queries && binder.is_null_text(value)
                || is_array_of_literals(value) && value.operands.iter().all(is_null)
        };
        if !values.iter().any(|value| has_only_nulls(self, value))
            || !self.catalog.is_lenient()
            || implicit_common_type(values.iter().map(|it| &it.ty)).is_some()
        {
            return Ok(());
        }
        let others = values.iter().filter(|value| !has_only_nulls(self, value)).map(|value| &value.ty);
        let Some(common) = implicit_common_type(others) else { return Ok(()) };
        for value in values {
            if has_only_nulls(self, value) && (value.ty.element().is_none() || common.element().is_some()) {
                self.cast_in_place(value, &common)?;
            }
        }
        Ok(())
    }

    /// Casts the array of ANY or ALL to one of the compared value's type, if text does not fit.
    pub(crate) fn read_compared_literals(&mut self, compared: &Type, array: &mut Expr) -> Result<()> {
        if self.is_untyped_null(array) {
            let element = if compared.is_unknown() { Type::TEXT } else { compared.without_modifier() };
            return self.cast_in_place(array, &element.array());
        }
        let needs_cast =
            compared.category() == Type::INT4.category() || matches!(compared.base(), Base::BOOL | Base::INTERVAL);
        if needs_cast && is_array_of_literals(array) && self.catalog.is_lenient() {
            self.cast_in_place(array, &compared.without_modifier().array())?;
        }
        Ok(())
    }

    /// In `tags || 'new'`, makes the literal an element unless it begins as an array does. PostgreSQL rejects it as a malformed array.
    pub(crate) fn read_appended_string(&mut self, operands: &mut [Expr]) -> Result<()> {
        let [left, right] = operands else { return Ok(()) };
        let (array, literal) = if left.ty.is_unknown() { (right, left) } else { (left, right) };
        let element = array.ty.element().filter(|it| literal.ty.is_unknown() && it.category() == Category::STRING);
        let Some(element) = element.map(Type::without_modifier) else { return Ok(()) };
        match literal.as_constant() {
            Some(Value::Text(text)) if !text.trim_start_matches(|it| BEFORE_BRACE.contains(it)).starts_with('{') => {
                self.coerce_in_place(literal, &element)
            }
            // A cached plan serves all values of the literal.
            None if self.are_parameters_literals => {
                let (mut item, mut items) = (literal.clone(), literal.clone());
                let start = self.call("ltrim", [literal.clone(), untyped(BEFORE_BRACE)])?;
                let is_element = self.call("starts_with", [start, untyped("{")])?.negated_if(true);
                self.coerce_in_place(&mut item, &element)?;
                self.coerce_in_place(&mut items, &element.clone().array())?;
                let ty = items.ty.clone();
                *literal = Expr::new(Operation::Case, [is_element, array_constructor(vec![item], element)?, items], ty);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
