//! Domains. No expression has one as its type: a value has the base type, and a cast or an assignment to the domain
//! writes out the constraints.
//!
//! For `CREATE DOMAIN d AS int NOT NULL CONSTRAINT positive CHECK (VALUE > 0)`, the cast `x::d` becomes:
//!
//! ```text
//! With(x, domain_check(domain_not_null(subject, 'd'), >(subject, 0), 'd', 'positive'))
//! ```

use crate::Binder;
use crate::overloads::syntax_call;
use model::{Result, Value};
use scalar::{Expr, Field, Operation, Type};
use std::collections::BTreeMap;

#[derive(Debug)]
pub struct Domain {
    pub name: String,
    pub base: Type,
    pub is_nullable: bool,
    /// By their names, which is the order in which they apply. Each is as `Binder::bind_expression` returns it for a
    /// row whose only column is VALUE.
    pub checks: BTreeMap<String, Expr>,
}

impl Domain {
    /// Whether a value of this type is an array of the domain, and not a value of it.
    pub fn is_element_of(&self, ty: &Type) -> bool {
        ty.element().is_some() && self.base.element().is_none()
    }
}

fn subject(ty: &Type) -> Expr {
    Expr::new(Operation::Subject, [], ty.clone())
}

/// Puts `value` in place of the column of a CHECK, and `own` in place of the subject of the form around `expr`.
fn substitute(expr: &mut Expr, value: &Expr, own: &Expr) {
    let reads_value = |body: &Expr| body.nodes().any(|node| matches!(node.operation, Operation::Column(_)));
    match (&expr.operation, &mut expr.operands[..]) {
        (Operation::Column(_), _) => expr.clone_from(value),
        (Operation::Subject, _) => expr.clone_from(own),
        // A form hides the subjects of those around it, so its own becomes a record of both.
        (Operation::With, [first, body]) if reads_value(body) => {
            substitute(first, value, own);
            let types = [&value.ty, &first.ty].map(|ty| Field { name: String::new(), ty: ty.clone() });
            let pair = Type::Record(types.clone().into());
            let [inner_value, inner_own] =
                [0, 1].map(|at| Expr::new(Operation::Field(at), [subject(&pair)], types[at].ty.clone()));
            substitute(body, &inner_value, &inner_own);
            *first = Expr::new(Operation::Record, [value.clone(), std::mem::replace(first, subject(&pair))], pair);
        }
        // The body of a `ForEach` is a cast, which reads only its subject.
        (Operation::With | Operation::ForEach, [first, _]) => substitute(first, value, own),
        (_, operands) => operands.iter_mut().for_each(|operand| substitute(operand, value, own)),
    }
}

impl Binder<'_> {
    /// Applies a domain's constraints, if there is one, to a value of its base type or to each element of an array.
    pub(crate) fn constrained(&mut self, value: Expr, domain: Option<&Domain>) -> Result<Expr> {
        let Some(domain) = domain.filter(|it| !it.is_nullable || !it.checks.is_empty()) else { return Ok(value) };
        let (checked, ty) = (subject(&domain.base), &domain.base);
        let text = |name: &str| Expr::constant(Value::Text(name.to_owned()), Type::TEXT);
        let mut body = checked.clone();
        if !domain.is_nullable {
            body = syntax_call("domain_not_null(any,text)", vec![body, text(&domain.name)], ty.clone())?;
        }
        for (name, check) in &domain.checks {
            let mut condition = self.copy(check)?;
            substitute(&mut condition, &checked, &checked);
            let operands = vec![body, condition, text(&domain.name), text(name)];
            body = syntax_call("domain_check(any,bool,text,text)", operands, ty.clone())?;
        }
        let operation = if domain.is_element_of(&value.ty) { Operation::ForEach } else { Operation::With };
        let ty = value.ty.clone();
        Ok(Expr::new(operation, [value, body], ty))
    }
}
