//! Everything that is written as `name(...)`: functions, casts by a type's name, and some forms of the grammar.

use super::casts::{base_named, time_precision};
use super::comparisons::Operand;
use super::conditionals::CONDITIONALS;
use super::literals::untyped;
use crate::coercion::can_coerce;
use crate::errors::{at, invalid, malformed, refuse_present, unsupported};
use crate::overloads::Arguments;
use crate::relation::{Computed, SubqueryKind};
use crate::scope::{Clause, folded, idents};
use crate::{Binder, Domain};
use model::{Code, Error, Result, Value, sqlstate};
use scalar::table::{CastContext, Kind};
use scalar::{Base, Expr, Modifier, Operation, Type, builtins};
use sql_syntax::extension_calls::ExtensionCall;
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments, NullTreatment, Spanned};
use std::sync::Arc;

/// The keywords that are casts of `now()`.
const CLOCKS: [(&str, Base); 4] = [
    ("current_date", Base::DATE),
    ("current_timestamp", Base::TIMESTAMPTZ),
    ("localtime", Base::TIME),
    ("localtimestamp", Base::TIMESTAMP),
];

pub fn is_keyword(name: &ast::ObjectName, keyword: &str) -> bool {
    let [ast::ObjectNamePart::Identifier(word)] = &name.0[..] else { return false };
    word.quote_style.is_none() && word.value.eq_ignore_ascii_case(keyword)
}

pub fn function_name(name: &ast::ObjectName) -> Result<String> {
    match idents(name)?[..] {
        [name] => Ok(folded(name)),
        [schema, name] if folded(schema) == "pg_catalog" => Ok(folded(name)),
        _ => Err(Error::new(Code::NoSuchFunction, format!("function {name} does not exist"))),
    }
}

pub fn argument_list(function: &ast::Function) -> Result<&[FunctionArg]> {
    match &function.args {
        FunctionArguments::None => Ok(&[]),
        FunctionArguments::List(list) => Ok(&list.args),
        FunctionArguments::Subquery(_) => Err(malformed("a subquery needs parentheses of its own here")),
    }
}

/// Refuses the clauses that only aggregates and window functions take.
pub fn check_plain_call(function: &ast::Function, name: &str) -> Result<()> {
    let ast::Function { args, filter, over, within_group, .. } = function;
    let has_clause = matches!(args, FunctionArguments::List(list)
        if list.duplicate_treatment == Some(ast::DuplicateTreatment::Distinct) || !list.clauses.is_empty());
    if has_clause || filter.is_some() || over.is_some() || !within_group.is_empty() {
        return Err(invalid(sqlstate::WRONG_OBJECT_TYPE, format!("{name} is not an aggregate or a window function")));
    }
    Ok(())
}

impl<'a> Binder<'a> {
    fn is_aggregate_or_window(&self, name: &str) -> bool {
        let mut entries = builtins().by_name(name).chain(builtins().lenient_by_name(name));
        entries.any(|entry| {
            matches!(entry.kind, Kind::Aggregate | Kind::OrderedSetAggregate | Kind::Window)
                && (!entry.is_lenient || self.catalog.is_lenient())
        })
    }

    /// `digest` needs pgcrypto for some algorithms.
    pub(super) fn check_digest(&self, written: &ast::Expr, call: Expr) -> Result<Expr> {
        if matches!(call.operation, Operation::Call(entry) if entry.signature.name == "digest")
            && let Some(written) = ExtensionCall::of(written)
        {
            written.check_installed(|extension| self.catalog.has_extension(extension))?;
        }
        Ok(call)
    }

    pub(super) fn function(&mut self, function: &'a ast::Function) -> Result<Expr> {
        self.any_call(function).map_err(|error| at(function.name.span())(error))
    }

    fn any_call(&mut self, function: &'a ast::Function) -> Result<Expr> {
        let skipping = self.name_ignoring_nulls(function);
        let respects_nulls = self.catalog.is_lenient() && function.null_treatment == Some(NullTreatment::RespectNulls);
        refuse_present([
            (function.parameters != FunctionArguments::None, "a second list of arguments"),
            (
                function.null_treatment.is_some() && skipping.is_none() && !respects_nulls,
                "IGNORE NULLS or RESPECT NULLS",
            ),
        ])?;
        let routines = self.catalog.routines(&function.name)?;
        if !routines.is_empty() {
            return self.user_call(function, &routines);
        }
        let name = skipping.map_or_else(|| self.builtin_name_in_expression(&function.name), Ok)?;
        if self.is_aggregate_or_window(&name) {
            return self.aggregate_or_window(&name, function);
        }
        let call = match &function.args {
            FunctionArguments::Subquery(query) if name == "array" => self.subquery(query, SubqueryKind::Array)?,
            _ if is_keyword(&function.name, "row") => {
                self.row_fields(function).and_then(|fields| self.operand_as_value(Operand::Row(fields)))?
            }
            _ => self.plain_call(&name, argument_list(function)?)?,
        };
        check_plain_call(function, &name)?;
        let domains = self.populated_domains(&call, argument_list(function).unwrap_or_default())?;
        self.value_of_call(call).and_then(|value| self.with_constrained_fields(value, &domains))
    }

    /// The name of the entries for a window function with IGNORE NULLS.
    fn name_ignoring_nulls(&self, function: &ast::Function) -> Option<String> {
        (function.null_treatment? == NullTreatment::IgnoreNulls).then_some(())?;
        let name = format!("{}_ignoring_nulls", function_name(&function.name).ok()?);
        self.is_aggregate_or_window(&name).then_some(name)
    }

    /// Binds the call of a function that reads one row. It may return a set.
    pub(crate) fn plain_call(&mut self, name: &str, written: &'a [FunctionArg]) -> Result<Expr> {
        if let ("normalize", [FunctionArg::Unnamed(FunctionArgExpr::Expr(text)), FunctionArg::Unnamed(form)]) =
            (name, written)
            && let FunctionArgExpr::Expr(ast::Expr::Identifier(form)) = form
        {
            let text = self.expr(text)?;
            return self.call(name, [text, untyped(form.value.to_uppercase())]);
        }
        if let ("pg_typeof", [FunctionArg::Unnamed(FunctionArgExpr::Expr(value))]) = (name, written) {
            return self.type_of(value);
        }
        let mut arguments = self.arguments_of(name, written)?;
        if let Some(call) = self.catalog_call(name, &mut arguments)? {
            return Ok(call);
        }
        self.widen_arguments(name, written, &mut arguments.values)?;
        let base = self.adapt_to_dialect(name, &mut arguments.values)?;
        self.built_in_call(name, arguments).and_then(|call| self.with_result_base(call, base))
    }

    fn built_in_call(&mut self, name: &str, mut arguments: Arguments) -> Result<Expr> {
        if arguments.names.is_empty() && !arguments.is_variadic {
            if self.catalog.is_lenient()
                && let Some(call) = self.lenient_call(name, &mut arguments.values)?
            {
                return Ok(call);
            }
            if CONDITIONALS.contains(&name) {
                return self.conditional(name, arguments.values);
            }
            if let Some((_, base)) = CLOCKS.iter().find(|(keyword, _)| *keyword == name) {
                return self.clock(*base, &arguments.values);
            }
            if let [value] = &arguments.values[..]
                && let Some((ty, domain)) = self.type_called(name)?
                && can_coerce(&value.ty, &ty, CastContext::Explicit)
            {
                let value = self.coerce(arguments.values.remove(0), &ty, CastContext::Explicit)?;
                return self.constrained(value, domain.as_deref());
            }
        }
        let resolved =
            self.choose_function(name, &mut arguments).map_err(|error| self.explain_unknown_name(name, error))?;
        if resolved.entry.kind != Kind::Function {
            return Err(invalid(sqlstate::GROUPING_ERROR, format!("{name} cannot be called in FROM")));
        }
        self.apply(resolved, arguments)
    }

    /// The target of a cast that is written as a call. A built-in function hides a user's type of its name.
    pub(super) fn type_called(&self, name: &str) -> Result<Option<(Type, Option<Arc<Domain>>)>> {
        Ok(match base_named(name) {
            Some(ty) => Some((ty, None)),
            None if builtins().by_name(name).next().is_some() => None,
            None => match self.catalog.domain(name)? {
                Some(domain) => Some((domain.base.clone(), Some(domain))),
                None => self.catalog.user_type(name).map(|ty| (ty, None)),
            },
        })
    }

    pub(crate) fn arguments(&mut self, written: &'a [FunctionArg]) -> Result<Arguments> {
        let mut arguments = Arguments::default();
        for argument in written {
            let value = match argument {
                _ if arguments.is_variadic => return Err(malformed("the VARIADIC argument must be the last")),
                FunctionArg::Unnamed(value) if arguments.names.is_empty() => value,
                FunctionArg::Named { name, arg, .. } if !arguments.names.contains(&folded(name)) => {
                    arguments.names.push(folded(name));
                    arg
                }
                _ => return Err(malformed("named arguments must come last, and have different names")),
            };
            arguments.values.push(match value {
                FunctionArgExpr::Expr(value) => {
                    let array = sql_syntax::variadic::variadic_array(value);
                    arguments.is_variadic = array.is_some();
                    self.expr(array.unwrap_or(value))?
                }
                FunctionArgExpr::QualifiedWildcard(table) => self.whole_row(table)?,
                _ => return Err(malformed("* can only be the argument of count")),
            });
        }
        Ok(arguments)
    }

    fn clock(&mut self, base: Base, arguments: &[Expr]) -> Result<Expr> {
        let modifier = match arguments.iter().map(Expr::as_constant).collect::<Vec<_>>()[..] {
            [] => Modifier::None,
            [Some(Value::Integer(digits @ 0..))] if base != Base::DATE => time_precision(digits.unsigned_abs()),
            _ => return Err(malformed("the precision must be an integer literal")),
        };
        let now = self.call("now", [])?;
        self.coerce(now, &Type::Base(base, modifier), CastContext::Explicit)
    }

    /// Takes a set-returning call out of its expression.
    pub(crate) fn value_of_call(&mut self, call: Expr) -> Result<Expr> {
        if !self.result_shape(&call).is_set {
            return Ok(call);
        }
        if !matches!(self.level.clause, Clause::Select | Clause::GroupBy) {
            return Err(unsupported(format_args!("a set-returning function in {}", self.level.clause.name())));
        }
        // A key of GROUP BY means the equal call in the select list, even a volatile one.
        let may_share = self.level.clause == Clause::GroupBy || self.is_stable(&call);
        if let Some(equal) = self.level.set_calls.iter().find(|it| may_share && it.value == call) {
            return Ok(self.column(equal.column));
        }
        let column = self.new_column(call.ty.clone());
        self.level.set_calls.push(Computed { column, value: call });
        Ok(self.column(column))
    }
}
