//! The argument that names a sequence in `nextval`, `currval` and `setval`. A literal becomes the sequence's OID here,
//! and any other text in a cast that the executor evaluates.

use super::without_parentheses;
use crate::Binder;
use crate::errors::invalid;
use crate::overloads::Arguments;
use model::{Code, Error, Result, Value, sqlstate};
use scalar::table::CastContext;
use scalar::{Base, Expr};
use sql_syntax::nextval::sequence_name;
use sql_syntax::types::catalog_type;
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr};

/// The operand of `name::regclass`, as PostgreSQL's dumps write the argument.
fn cast_name(argument: &FunctionArg) -> Option<&ast::Expr> {
    let FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)) = argument else { return None };
    let ast::Expr::Cast { kind: ast::CastKind::Cast | ast::CastKind::DoubleColon, expr, data_type, .. } =
        without_parentheses(argument)
    else {
        return None;
    };
    (catalog_type(data_type) == Some(Base::REGCLASS)).then_some(expr)
}

fn literal_text(expr: &Expr) -> Option<&str> {
    match expr.as_constant() {
        Some(Value::Text(text)) if expr.ty.is_unknown() => Some(text),
        _ => None,
    }
}

impl<'a> Binder<'a> {
    /// Binds the arguments of a built-in function.
    pub(super) fn arguments_of(&mut self, function: &str, written: &'a [FunctionArg]) -> Result<Arguments> {
        if !matches!(function, "nextval" | "currval" | "setval") {
            return self.arguments(written);
        }
        let Some(name) = written.first().and_then(cast_name) else {
            let mut arguments = self.arguments(written)?;
            if let Some(first) = arguments.values.first_mut()
                && let Some(name) = literal_text(first)
            {
                *first = self.sequence_constant(name)?;
            }
            return Ok(arguments);
        };
        let name = self.expr(name)?;
        let sequence = match literal_text(&name) {
            Some(name) => self.sequence_constant(name)?,
            None => self.coerce(name, &Base::REGCLASS.into(), CastContext::Implicit)?,
        };
        let mut arguments = self.arguments(&written[1..])?;
        arguments.values.insert(0, sequence);
        Ok(arguments)
    }

    pub(crate) fn sequence_constant(&self, written: &str) -> Result<Expr> {
        let name = sequence_name(written);
        match self.catalog.sequence(&name) {
            Some(oid) => Ok(Expr::constant(Value::Integer(oid.into()), Base::REGCLASS.into())),
            None if self.stored_name(std::slice::from_ref(&name))?.is_some() => {
                Err(invalid(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a sequence")))
            }
            None => Err(Error::new(Code::NoSuchTable, format!("relation \"{name}\" does not exist"))),
        }
    }
}
