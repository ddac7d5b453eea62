//! The forms with keywords that stand for a function or an operator, such as `EXTRACT(day FROM d)` and LIKE.

use super::calls::{argument_list, is_keyword};
use super::comparisons::Quantifier;
use super::literals::{integer, untyped};
use crate::Binder;
use crate::errors::{malformed, unsupported};
use crate::relation::SubqueryKind;
use model::Result;
use scalar::table::CastContext;
use scalar::{Expr, Type};
use sqlparser::ast::{self, CeilFloorKind, DateTimeField, FunctionArg, FunctionArgExpr, TrimWhereField};

pub fn trim_function(side: Option<TrimWhereField>) -> &'static str {
    match side {
        None | Some(TrimWhereField::Both) => "btrim",
        Some(TrimWhereField::Leading) => "ltrim",
        Some(TrimWhereField::Trailing) => "rtrim",
    }
}

impl<'a> Binder<'a> {
    pub(super) fn keyword_call(&mut self, form: &'a ast::Expr) -> Result<Expr> {
        use ast::Expr as E;
        let not = |is_negated: &bool, name: &str| format!("{}{name}", if *is_negated { "!" } else { "" });
        match form {
            E::Like { negated, any, expr, pattern, escape_char } => {
                self.like(expr, &not(negated, "~~"), *any, pattern, escape_char.as_ref())
            }
            E::ILike { negated, any, expr, pattern, escape_char } => {
                self.like(expr, &not(negated, "~~*"), *any, pattern, escape_char.as_ref())
            }
            E::SimilarTo { negated, expr, pattern, escape_char } => {
                let operands = [self.expr(expr)?, self.escaped("similar_to_escape", pattern, escape_char.as_ref())?];
                self.operator(&not(negated, "~"), operands)
            }
            E::AtTimeZone { timestamp, time_zone } => self.call_with("timezone", [&**time_zone, timestamp]),
            E::Position { expr, r#in } => self.call_with("position", [&**r#in, expr]),
            E::Ceil { expr, field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) } => {
                self.call_with("ceil", [&**expr])
            }
            E::Floor { expr, field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) } => {
                self.call_with("floor", [&**expr])
            }
            E::Overlay { expr, overlay_what, overlay_from, overlay_for } => self
                .call_with("overlay", [&**expr, overlay_what, overlay_from].into_iter().chain(overlay_for.as_deref())),
            E::Trim { trim_where, trim_what, expr, trim_characters } => {
                let characters = trim_what.as_deref().into_iter().chain(trim_characters.iter().flatten());
                self.call_with(trim_function(*trim_where), [&**expr].into_iter().chain(characters))
            }
            E::Substring { expr, substring_from: None, substring_for: Some(length), .. } => {
                let (text, length) = (self.expr(expr)?, self.expr(length)?);
                let length = self.coerce(length, &Type::INT4, CastContext::Explicit)?;
                self.call("substring", [text, integer(1), length])
            }
            E::Substring { expr, substring_from, substring_for, shorthand, .. } => {
                let arguments = [Some(&**expr), substring_from.as_deref(), substring_for.as_deref()];
                self.call_with(if *shorthand { "substr" } else { "substring" }, arguments.into_iter().flatten())
            }
            E::Extract { field, expr, .. } => {
                let field =
                    if let DateTimeField::Custom(name) = field { name.value.clone() } else { field.to_string() };
                self.expr(expr).and_then(|source| self.extract(untyped(field.to_lowercase()), source))
            }
            E::IsNormalized { expr, form, negated } => {
                let arguments = [self.expr(expr)?, untyped(form.map_or("NFC".into(), |form| form.to_string()))];
                Ok(self.call("is_normalized", arguments)?.negated_if(*negated))
            }
            _ => Err(unsupported("this kind of expression")),
        }
    }

    fn call_with(&mut self, name: &str, arguments: impl IntoIterator<Item = &'a ast::Expr>) -> Result<Expr> {
        let mut values = self.exprs(arguments)?;
        let base = self.adapt_to_dialect(name, &mut values)?;
        self.call(name, values).and_then(|result| self.with_result_base(result, base))
    }

    fn escaped(&mut self, function: &str, pattern: &'a ast::Expr, escape: Option<&ast::ValueWithSpan>) -> Result<Expr> {
        let mut arguments = vec![self.expr(pattern)?];
        arguments.extend(escape.map(|escape| self.literal(escape)).transpose()?);
        self.call(function, arguments)
    }

    fn like(
        &mut self,
        text: &'a ast::Expr,
        name: &str,
        is_any: bool,
        pattern: &'a ast::Expr,
        escape: Option<&ast::ValueWithSpan>,
    ) -> Result<Expr> {
        match (pattern, escape) {
            (_, Some(_)) if is_any => Err(malformed("LIKE ANY takes no ESCAPE")),
            (_, Some(_)) => {
                let operands = [self.expr(text)?, self.escaped("like_escape", pattern, escape)?];
                self.operator(name, operands)
            }
            _ if is_any => self.quantified(text, name, pattern, Quantifier::Any),
            // The parser takes `ALL (...)` for a call.
            (ast::Expr::Function(all), _) if is_keyword(&all.name, "all") => match (&all.args, argument_list(all)) {
                (ast::FunctionArguments::Subquery(query), _) => {
                    self.compared_subquery(text, name, query, SubqueryKind::All)
                }
                (_, Ok([FunctionArg::Unnamed(FunctionArgExpr::Expr(array))])) => {
                    self.quantified(text, name, array, Quantifier::All)
                }
                _ => Err(malformed("ALL takes an array or a subquery")),
            },
            _ => self.binary(text, name, pattern),
        }
    }
}
