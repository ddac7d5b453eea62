//! Binary operators, and the forms that are defined by them: BETWEEN, IN, ANY, IS DISTINCT FROM.
//!
//! Two row constructors are compared field by field, so `(1, NULL) = (1, 2)` is NULL. Two records that are values use
//! the order of their type, in which NULL is a value.

use super::without_parentheses;
use crate::Binder;
use crate::coercion::implicit_common_type;
use crate::errors::{invalid, malformed, unsupported};
use crate::overloads::{Arguments, array_constructor, array_of};
use crate::relation::{Output, SubqueryKind};
use model::{Result, Value, sqlstate};
use scalar::table::{CastContext, Volatility};
use scalar::{Base, Expr, Operation, Type};
use sqlparser::ast;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Quantifier {
    Any,
    All,
}

pub enum Operand {
    Value(Expr),
    /// The fields of a row constructor. Its literals have no types yet.
    Row(Vec<Expr>),
}

fn connect(operation: Operation, mut operands: Vec<Expr>) -> Expr {
    if operands.len() == 1 { operands.remove(0) } else { Expr::predicate(operation, operands) }
}

fn is_null(operand: Expr) -> Expr {
    Expr::predicate(Operation::IsNull, [operand])
}

fn pairs(left: Vec<Expr>, right: Vec<Expr>) -> Result<impl DoubleEndedIterator<Item = [Expr; 2]>> {
    if left.len() != right.len() {
        return Err(malformed("the rows of a comparison have different numbers of columns"));
    }
    Ok(left.into_iter().zip(right).map(Into::into))
}

fn has_volatile_call(expr: &Expr) -> bool {
    expr.nodes()
        .any(|node| matches!(node.operation, Operation::Call(entry) if entry.volatility == Volatility::Volatile))
}

impl<'a> Binder<'a> {
    pub(super) fn operand(&mut self, expr: &'a ast::Expr) -> Result<Operand> {
        match self.row_constructor(without_parentheses(expr)) {
            Some(fields) => fields.map(Operand::Row),
            None => self.expr(expr).map(Operand::Value),
        }
    }

    pub(super) fn operand_as_value(&mut self, operand: Operand) -> Result<Expr> {
        match operand {
            Operand::Value(value) => Ok(value),
            Operand::Row(values) => self.record(
                (1..).zip(values).map(|(number, value)| Output { name: format!("f{number}"), value }).collect(),
            ),
        }
    }

    fn copy_operand(&mut self, operand: &Operand) -> Result<Operand> {
        match operand {
            Operand::Value(value) => self.copy(value).map(Operand::Value),
            Operand::Row(values) => {
                values.iter().map(|value| self.copy(value)).collect::<Result<_>>().map(Operand::Row)
            }
        }
    }

    pub(super) fn binary(&mut self, left: &'a ast::Expr, name: &str, right: &'a ast::Expr) -> Result<Expr> {
        match (self.operand(left)?, without_parentheses(right)) {
            (Operand::Row(fields), ast::Expr::Subquery(query)) => {
                self.compare_with_query(fields, name, query, SubqueryKind::Row)
            }
            (first, _) => match (first, self.operand(right)?) {
                (Operand::Value(first), Operand::Value(second)) => {
                    self.written_operator(name, [left, right], [first, second])
                }
                (first, second) => self.apply_binary(first, name, second),
            },
        }
    }

    fn written_operator(&mut self, name: &str, written: [&ast::Expr; 2], mut operands: [Expr; 2]) -> Result<Expr> {
        if matches!(name, "&" | "|" | "#") {
            written.iter().zip(&mut operands).try_for_each(|(written, value)| self.widen_literal(written, value))?;
        }
        let base = self.adapt_to_dialect(name, &mut operands)?;
        self.operator(name, operands).and_then(|result| self.with_result_base(result, base))
    }

    fn apply_binary(&mut self, left: Operand, name: &str, right: Operand) -> Result<Expr> {
        match (left, right) {
            (Operand::Row(left), Operand::Row(right)) => self.compare_rows(left, name, right),
            (left, right) => {
                let operands = [self.operand_as_value(left)?, self.operand_as_value(right)?];
                self.operator(name, operands)
            }
        }
    }

    pub(super) fn compare_rows(&mut self, left: Vec<Expr>, name: &str, right: Vec<Expr>) -> Result<Expr> {
        let (count, pairs) = (left.len(), pairs(left, right)?);
        match name {
            _ if count == 0 => Err(unsupported("a comparison of rows without fields")),
            "<" | "<=" | ">" | ">=" if count > 1 => self.order_rows(pairs.collect(), name),
            _ if count > 1 && name != "=" && name != "<>" => {
                Err(unsupported(format_args!("the operator {name} of rows")))
            }
            _ => {
                let tests = pairs.map(|pair| self.operator(name, pair)).collect::<Result<_>>()?;
                let test = connect(if name == "=" { Operation::And } else { Operation::Or }, tests);
                self.require(test, &Type::BOOL, "a comparison of rows")
            }
        }
    }

    /// `(a, b) <= (x, y)` is `a < x OR a = x AND b <= y`.
    fn order_rows(&mut self, mut pairs: Vec<[Expr; 2]>, name: &str) -> Result<Expr> {
        let first = pairs.remove(0);
        if pairs.is_empty() {
            return self.operator(name, first);
        }
        if first.iter().any(has_volatile_call) && !self.catalog.is_lenient() {
            return Err(unsupported("a volatile function in an ordering comparison of rows"));
        }
        if first.iter().any(|field| self.must_be_evaluated_once(field)) {
            let fields = self.operator("=", first)?.operands;
            let record = self.operand_as_value(Operand::Row(fields))?;
            let parts = self.fields_of(&Expr::new(Operation::Subject, [], record.ty.clone()))?;
            pairs.insert(0, [parts[0].value.clone(), parts[1].value.clone()]);
            return Ok(Expr::predicate(Operation::With, [record, self.order_rows(pairs, name)?]));
        }
        let copies = [self.copy(&first[0])?, self.copy(&first[1])?];
        let (is_decided, is_equal) = (self.operator(&name[..1], first)?, self.operator("=", copies)?);
        let rest = self.nested(|binder| binder.order_rows(pairs, name))?;
        Ok(Expr::predicate(Operation::Or, [is_decided, Expr::predicate(Operation::And, [is_equal, rest])]))
    }

    pub(super) fn between(
        &mut self,
        value: &'a ast::Expr,
        bounds: [&'a ast::Expr; 2],
        is_negated: bool,
    ) -> Result<Expr> {
        let (operation, names) = if is_negated { (Operation::Or, ["<", ">"]) } else { (Operation::And, [">=", "<="]) };
        let (mut value, mut tests, mut subject) = (self.operand(value)?, Vec::new(), None);
        if let Operand::Value(value) = &mut value
            && self.must_be_evaluated_once(value)
        {
            subject = Some(std::mem::replace(value, Expr::new(Operation::Subject, [], value.ty.clone())));
        }
        for (name, bound) in names.into_iter().zip(bounds) {
            let (mut value, bound) = (self.copy_operand(&value)?, self.operand(bound)?);
            // The first comparison gives a parameter its type.
            if let Operand::Value(Expr { operation: Operation::Parameter(position), ty, .. }) = &mut value
                && ty.is_unknown()
            {
                ty.clone_from(&self.parameters[*position]);
            }
            tests.push(self.apply_binary(value, name, bound)?);
        }
        let test = Expr::predicate(operation, tests);
        Ok(subject.into_iter().fold(test, |test, subject| Expr::predicate(Operation::With, [subject, test])))
    }

    /// PostgreSQL calls a volatile function for each comparison that a form stands for. Picodata never has.
    fn must_be_evaluated_once(&self, expr: &Expr) -> bool {
        let is_volatile = |node: &Expr| matches!(node.operation, Operation::Routine(_)) && !self.is_stable(node);
        self.catalog.is_lenient() && (has_volatile_call(expr) || expr.nodes().any(is_volatile))
    }

    /// The items that read no column of this level become one array of their common type, if they have one. Each other
    /// item gets an operator of its own.
    pub(super) fn in_list(&mut self, value: &'a ast::Expr, list: &'a [ast::Expr], is_negated: bool) -> Result<Expr> {
        let (name, quantifier, operation) =
            if is_negated { ("<>", Quantifier::All, Operation::And) } else { ("=", Quantifier::Any, Operation::Or) };
        let value = self.operand(value)?;
        let (mut fixed, mut others, mut tests) = (Vec::new(), Vec::new(), Vec::new());
        for item in list {
            let start = self.references.len();
            match self.operand(item)? {
                Operand::Value(item) if self.references_since(start).all(|it| it.level < self.level_number()) => {
                    fixed.push(item)
                }
                item => others.push(item),
            }
        }
        if let (Operand::Value(value), 2..) = (&value, fixed.len())
            && let Some(common) = implicit_common_type([value].into_iter().chain(&fixed).map(|it| &it.ty))
            && common.element().is_none()
            && common.base() != Base::RECORD
        {
            fixed.iter_mut().try_for_each(|item| self.coerce_in_place(item, &common))?;
            let (value, array) = (self.copy(value)?, array_constructor(std::mem::take(&mut fixed), common)?);
            tests.push(self.compare_with_array(value, name, array, quantifier)?);
        }
        for item in fixed.into_iter().map(Operand::Value).chain(others) {
            let value = self.copy_operand(&value)?;
            tests.push(self.apply_binary(value, name, item)?);
        }
        Ok(connect(operation, tests))
    }

    pub(super) fn quantified(
        &mut self,
        left: &'a ast::Expr,
        name: &str,
        right: &'a ast::Expr,
        quantifier: Quantifier,
    ) -> Result<Expr> {
        if let ast::Expr::Subquery(query) = without_parentheses(right) {
            let kind = if quantifier == Quantifier::Any { SubqueryKind::Any } else { SubqueryKind::All };
            return self.compared_subquery(left, name, query, kind);
        }
        let (left, mut array) = (self.expr(left)?, self.expr(right)?);
        self.read_compared_literals(&left.ty, &mut array)?;
        self.compare_with_array(left, name, array, quantifier)
    }

    fn compare_with_array(&mut self, left: Expr, name: &str, array: Expr, quantifier: Quantifier) -> Result<Expr> {
        let array = crate::coercion::vector_as_array(array)?;
        let needs = |what: &str| invalid(sqlstate::WRONG_OBJECT_TYPE, format!("ANY and ALL need {what}"));
        let element = if array.ty.is_unknown() { Some(&array.ty) } else { array.ty.element() };
        let element =
            Expr::new(Operation::Subject, [], element.ok_or_else(|| needs("an array or a subquery"))?.clone());
        let mut arguments = Arguments { values: vec![left, element], ..Arguments::default() };
        let resolved = self.choose(name, true, &mut arguments)?;
        let (element, left) = (arguments.values.remove(1), arguments.values.remove(0));
        // A lenient conversion applies to each element.
        let array = match element.ty.clone().array() {
            _ if element.operands.is_empty() => array,
            ty => Expr::new(Operation::ForEach, [array, element], ty),
        };
        if resolved.result != Type::BOOL {
            return Err(needs("an operator that returns a boolean"));
        }
        let left = self.coerce(left, &resolved.targets[0], CastContext::Implicit)?;
        let array = self.coerce(array, &array_of(resolved.targets[1].clone())?, CastContext::Implicit)?;
        let array = self.with_dialect_of_patterns(name, array)?;
        let operation = if quantifier == Quantifier::Any { Operation::Any } else { Operation::All };
        Ok(Expr::predicate(operation(resolved.entry), [left, array]))
    }

    pub(super) fn is_distinct(&mut self, left: &'a ast::Expr, right: &'a ast::Expr, is_negated: bool) -> Result<Expr> {
        let tests = match (self.operand(left)?, self.operand(right)?) {
            (Operand::Row(left), Operand::Row(right)) => pairs(left, right)?.collect(),
            (left, right) => vec![[self.operand_as_value(left)?, self.operand_as_value(right)?]],
        };
        let tests = tests.into_iter().map(|pair| self.are_distinct(pair)).collect::<Result<_>>()?;
        Ok(connect(Operation::Or, tests).negated_if(is_negated))
    }

    pub(super) fn are_distinct(&mut self, pair: [Expr; 2]) -> Result<Expr> {
        let is_bare_null = |expr: &Expr| expr.ty.is_unknown() && expr.as_constant() == Some(&Value::Null);
        match pair {
            // This also works for a type without equality.
            [null, other] | [other, null] if is_bare_null(&null) => Ok(is_null(other).negated_if(true)),
            pair => self.operator("=", pair).map(|equality| match equality.operation {
                Operation::Call(entry) => Expr::predicate(Operation::IsDistinct(entry), equality.operands),
                _ => equality,
            }),
        }
    }

    /// A record IS NULL if all its fields are, and IS NOT NULL if none is.
    pub(super) fn null_test(&mut self, operand: &'a ast::Expr, is_negated: bool) -> Result<Expr> {
        let operand = self.expr(operand)?;
        let test = |value| is_null(value).negated_if(is_negated);
        if !matches!(operand.ty, Type::Record(_)) {
            return Ok(test(operand));
        }
        let fields = self.fields_of(&Expr::new(Operation::Subject, [], operand.ty.clone()))?;
        let tests = connect(Operation::And, fields.into_iter().map(|field| test(field.value)).collect());
        Ok(Expr::predicate(Operation::With, [operand, tests]))
    }

    /// IS TRUE, IS FALSE, or IS UNKNOWN for None.
    pub(super) fn truth_test(&mut self, operand: &'a ast::Expr, truth: Option<bool>, is_negated: bool) -> Result<Expr> {
        let operand = self.condition(operand, "IS")?;
        Ok(match truth {
            Some(truth) => self.are_distinct([operand, Expr::boolean(truth)])?.negated_if(!is_negated),
            None => is_null(operand).negated_if(is_negated),
        })
    }
}
