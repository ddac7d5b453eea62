//! CASE, COALESCE, NULLIF, GREATEST and LEAST.

use crate::Binder;
use crate::errors::malformed;
use crate::overloads::syntax_call;
use model::{Result, Value};
use scalar::{Expr, Operation, Type};
use sqlparser::ast;

/// The forms that are written as calls.
pub const CONDITIONALS: [&str; 4] = ["coalesce", "nullif", "greatest", "least"];

fn subject_of(operand: &Expr) -> Expr {
    Expr::new(Operation::Subject, [], operand.ty.clone())
}

fn with(subject: Expr, body: Expr) -> Expr {
    let ty = body.ty.clone();
    Expr::new(Operation::With, [subject, body], ty)
}

impl<'a> Binder<'a> {
    pub(super) fn case(
        &mut self,
        subject: Option<&'a ast::Expr>,
        branches: &'a [ast::CaseWhen],
        otherwise: Option<&'a ast::Expr>,
    ) -> Result<Expr> {
        let subject = subject.map(|it| self.expr(it).and_then(|it| self.with_known_type(it))).transpose()?;
        let mut operands = Vec::with_capacity(2 * branches.len() + 1);
        for ast::CaseWhen { condition, result } in branches {
            operands.push(match &subject {
                Some(subject) => {
                    let mut pair = [subject_of(subject), self.expr(condition)?];
                    self.read_strings_beside_number(&mut pair, "WHEN")?;
                    self.operator("=", pair)?
                }
                None => self.condition(condition, "WHEN")?,
            });
            operands.push(self.value(result)?);
        }
        let mut otherwise = otherwise.map_or(Ok(Expr::constant(Value::Null, Type::UNKNOWN)), |it| self.value(it))?;
        self.drop_mixed_padding([&mut otherwise].into_iter().chain(operands.iter_mut().skip(1).step_by(2)))?;
        self.mix_with_strings(
            [&mut otherwise].into_iter().chain(operands.iter_mut().skip(1).step_by(2)).collect(),
            "CASE",
        )?;
        // PostgreSQL looks at ELSE first, which decides between types that convert both ways.
        let ty = self.unify([&mut otherwise].into_iter().chain(operands.iter_mut().skip(1).step_by(2)), "CASE")?;
        operands.push(otherwise);
        let case =
            subject.into_iter().fold(Expr::new(Operation::Case, operands, ty), |case, subject| with(subject, case));
        self.refuse_set_calls(&case, "CASE").map(|()| case)
    }

    /// With a lenient catalog, the conditional forms compare a string with a number as numbers.
    fn read_strings_beside_number(&mut self, values: &mut [Expr], form: &str) -> Result<()> {
        let has_number = values.iter().any(|it| it.ty.category() == Type::INT4.category());
        if has_number { self.mix_with_strings(values.iter_mut().collect(), form) } else { Ok(()) }
    }

    /// Binds one of `CONDITIONALS`.
    pub(super) fn conditional(&mut self, name: &str, mut values: Vec<Expr>) -> Result<Expr> {
        let form = name.to_uppercase();
        let wrong_count = || malformed(format!("{form} has a wrong number of arguments"));
        if name == "nullif" {
            self.read_strings_beside_number(&mut values, &form)?;
            return self.nullif(values.try_into().map_err(|_| wrong_count())?);
        }
        if values.is_empty() {
            return Err(wrong_count());
        }
        self.drop_mixed_padding(values.iter_mut())?;
        self.mix_with_strings(values.iter_mut().collect(), &form)?;
        let ty = self.unify(&mut values, &form)?;
        if name == "coalesce" {
            let coalesce = Expr::new(Operation::Coalesce, values, ty);
            return self.refuse_set_calls(&coalesce, &form).map(|()| coalesce);
        }
        self.check_comparable(&ty)?;
        syntax_call(&format!("{name}(any)"), values, ty)
    }

    /// The result has the type to which the operator has converted the first value.
    fn nullif(&mut self, values: [Expr; 2]) -> Result<Expr> {
        let mut is_equal = self.operator("=", values)?;
        let subject = subject_of(&is_equal.operands[0]);
        let value = std::mem::replace(&mut is_equal.operands[0], subject.clone());
        let ty = value.ty.clone();
        Ok(with(value, Expr::new(Operation::Case, [is_equal, Expr::constant(Value::Null, ty.clone()), subject], ty)))
    }
}
