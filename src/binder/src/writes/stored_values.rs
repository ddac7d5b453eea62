//! The new values in the queries that the front end makes of a write: see `sql_syntax::stored_value`.
//!
//! They are cast as by an assignment. The storage has always converted some values for which PostgreSQL has no such
//! cast, so those keep their types, and are left to it.

use crate::Binder;
use crate::coercion::can_coerce;
use crate::errors::{malformed, mismatch, unsupported};
use crate::expressions::{argument_list, is_keyword, without_parentheses};
use crate::overloads::syntax_call;
use model::{Result, Value};
use scalar::table::CastContext;
use scalar::types::Category;
use scalar::{Base, Expr, Operation, Type};
use sql_syntax::array_assignment::{ASSIGN_FUNCTION, is_assigned_part, several_subscripts_error};
use sql_syntax::stored_value::value_and_type;
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr};

fn innermost(ty: &Type) -> &Type {
    ty.element().unwrap_or(ty)
}

fn operands(call: &ast::Function) -> Result<Vec<&ast::Expr>> {
    let mut operands = Vec::new();
    for argument in argument_list(call)? {
        let FunctionArg::Unnamed(FunctionArgExpr::Expr(operand)) = argument else { return Err(bad_part()) };
        operands.push(operand);
    }
    Ok(operands)
}

fn bad_part() -> model::Error {
    malformed("an assignment to a subscript needs the old value, the subscript and the new value")
}

impl<'a> Binder<'a> {
    /// Binds an expression that has a prefix.
    pub(crate) fn stored_value(&mut self, marked: &'a ast::Expr) -> Result<Expr> {
        let (value, written) = value_and_type(marked).ok_or_else(|| unsupported("this kind of expression"))?;
        let ty = self.data_type(written)?;
        self.value_for_column(value, &ty)
    }

    fn value_for_column(&mut self, written: &'a ast::Expr, ty: &Type) -> Result<Expr> {
        let value = match without_parentheses(written) {
            part @ ast::Expr::Function(call) if is_assigned_part(part) => {
                return self.nested(|binder| binder.column_with_part(call, ty));
            }
            ast::Expr::Array(array) if array.elem.is_empty() && ty.element().is_some() => {
                return Ok(Expr::constant(Value::Array(Vec::new()), ty.clone()));
            }
            other => self.expr(other)?,
        };
        // A cached plan does not know the type of an argument that is only stored.
        let is_read_in_zone = innermost(ty).base() == Base::TIMESTAMPTZ && !self.style.time_zone.is_utc();
        let is_argument = matches!(value.operation, Operation::Parameter(_)) && self.are_parameters_literals;
        if is_argument && value.ty.is_unknown() && !is_read_in_zone {
            return Ok(value);
        }
        if can_coerce(&value.ty, ty, CastContext::Assignment) {
            return self.coerce(value, ty, CastContext::Assignment);
        }
        // The storage does not know the session's time zone.
        if is_read_in_zone && innermost(&value.ty).category() == Category::STRING {
            return self.coerce(value, ty, CastContext::Explicit);
        }
        Ok(value)
    }

    /// Like `value_for_column`, for an operand of a call, which needs exactly that type.
    fn part_value(&mut self, written: &'a ast::Expr, ty: &Type) -> Result<Expr> {
        let value = self.value_for_column(written, ty)?;
        let is_string = innermost(&value.ty).category() == Category::STRING;
        self.coerce(value, ty, if is_string { CastContext::Explicit } else { CastContext::Assignment })
    }

    /// Binds a call that `array_assignment::with_part` has built.
    fn column_with_part(&mut self, call: &'a ast::Function, ty: &Type) -> Result<Expr> {
        let operands = operands(call)?;
        let (whole, subscripts, value) = match (is_keyword(&call.name, ASSIGN_FUNCTION), &operands[..]) {
            (true, [whole, subscripts @ .., value]) | (false, [whole, value, subscripts @ ..]) => {
                (*whole, subscripts, *value)
            }
            _ => return Err(bad_part()),
        };
        let is_slice = is_keyword(&call.name, ASSIGN_FUNCTION) && subscripts.len() == 2;
        let (id, part_type) = match (ty.element(), subscripts.len()) {
            (None, _) if ty.base() != Base::JSONB => return Err(mismatch(format!("cannot subscript type {ty}"))),
            (None, _) if is_slice => return Err(mismatch("jsonb has no slices")),
            (None, _) => ("assign_path(jsonb,jsonb,any)", ty),
            (Some(element), 1) => ("assign_element(anyarray,any,int4)", element),
            (Some(_), _) if is_slice => ("assign_slice(anyarray,anyarray,any,any)", ty),
            (Some(_), _) => return Err(several_subscripts_error()),
        };
        let mut bound = vec![self.part_value(whole, ty)?, self.part_value(value, part_type)?];
        for subscript in subscripts {
            let subscript = self.expr(subscript)?;
            bound.push(match ty.element() {
                // TRUE stands for a bound that is left out.
                Some(_) if is_slice && subscript == Expr::boolean(true) => subscript,
                Some(_) => self.require(subscript, &Type::INT4, "a subscript")?,
                None => self.jsonb_key(subscript)?,
            });
        }
        syntax_call(id, bound, ty.clone())
    }

    fn jsonb_key(&mut self, key: Expr) -> Result<Expr> {
        let ty = [Type::TEXT, Type::INT4].into_iter().find(|ty| can_coerce(&key.ty, ty, CastContext::Implicit));
        let ty = ty.ok_or_else(|| mismatch(format!("a subscript of jsonb must be text or integer, not {}", key.ty)))?;
        self.coerce(key, &ty, CastContext::Implicit)
    }
}
