//! Splits an expression into its calls of interpreted functions and the programs between them, so that it needs no query.
//!
//! The result of each call becomes a further input. `$1 > 0 AND f($1 - 1) = 2` has one call, with the guard
//! `($1 > 0) IS NOT FALSE` and the argument `$1 - 1`. Its value is `$1 > 0 AND $2 = 2`. A call whose guard does not hold
//! is not made, and its result is NULL. Functions that are one expression are inlined.

use super::formula::{BodyKind, Formula, Program};
use crate::expand::function::{self, ExpansionBudget};
use crate::program::variable_of_placeholder;
use crate::rights::required_rights;
use model::rules::SqlRules;
use model::{ColumnType, PrivilegeTarget, RequiredRights};
use sql_cluster::Schema;
use sql_syntax::call::{ExprRewriteHazards, FunctionCall};
use sql_syntax::fold_case;
use sql_syntax::interpreted::{Callee, typed_result};
use sql_syntax::types::column_type;
use sqlparser::ast::{self, BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments};

/// Each guard repeats the conditions before it, so their size is quadratic in the number of calls.
const CALLS_MAX: usize = 32;
/// Functions other than `coalesce` that may skip an argument.
const LAZY_FUNCTIONS: [&str; 3] = ["ifnull", "nvl", "nvl2"];

#[derive(Debug)]
pub(crate) struct DirectCalls {
    /// In the order of their execution.
    pub calls: Vec<Call>,
    pub value: Operand,
    pub needs: Vec<RequiredRights>,
    pub definitions_version: u64,
}

#[derive(Debug)]
pub(crate) struct Call {
    pub callee: Callee,
    pub guard: Option<Operand>,
    pub arguments: Vec<Operand>,
}

/// A value that is computed from the inputs and the results of the earlier calls.
#[derive(Debug)]
pub(crate) enum Operand {
    Input(usize),
    Computed(Box<Formula>),
}

impl Call {
    /// The result of a function that returns nothing is an empty text.
    pub fn result_type(&self) -> ColumnType {
        self.callee.columns.first().map_or(ColumnType::Text, |(_, ty)| *ty)
    }
}

impl DirectCalls {
    /// Whether it computes anything apart from the calls.
    pub fn has_programs(&self) -> bool {
        let operands = self.calls.iter().flat_map(|call| call.guard.iter().chain(&call.arguments));
        operands.chain([&self.value]).any(|operand| matches!(operand, Operand::Computed(_)))
    }

    /// Returns None if the formula must run as a query, which also reports its errors.
    pub fn of(formula: &Formula, program: &Program, schema: &dyn Schema) -> Option<Self> {
        // The programs of an older routine have other rules than its queries.
        if !program.rules.recorded.is_some_and(SqlRules::has_format_17) || hazards(formula.expr()).has_subquery {
            return None;
        }
        let needs = required_rights(&formula.cached_query().0, schema).ok()?;
        needs.iter().find(|need| matches!(need.on, PrivilegeTarget::Routine(_)))?;
        let mut expr = formula.expr().clone();
        function::expand(&mut expr, schema, &mut ExpansionBudget::default()).ok()?;
        let mut splitter = Splitter { program, types: program.inputs.clone(), calls: Vec::new(), guards: Vec::new() };
        splitter.split(&mut expr)?;
        let value = splitter.operand(expr)?;
        Some(Self { calls: splitter.calls, value, needs, definitions_version: schema.definitions_version() })
    }
}

fn hazards(expr: &Expr) -> ExprRewriteHazards {
    ExprRewriteHazards::of(expr, &|_| false)
}

fn nested(expr: &Expr) -> Box<Expr> {
    Box::new(Expr::Nested(Box::new(expr.clone())))
}

fn arguments_of(function: &mut Function) -> impl Iterator<Item = &mut Expr> {
    let arguments = if let FunctionArguments::List(list) = &mut function.args { &mut list.args[..] } else { &mut [] };
    arguments.iter_mut().filter_map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value),
        _ => None,
    })
}

struct Splitter<'a> {
    program: &'a Program,
    /// The types of the inputs, and of the results of `calls`.
    types: Vec<ColumnType>,
    calls: Vec<Call>,
    /// The conditions under which the current part of the expression is evaluated.
    guards: Vec<Expr>,
}

impl Splitter<'_> {
    /// Replaces the calls in the places whose conditions are known. One that remains makes `operand` fail.
    fn split(&mut self, expr: &mut Expr) -> Option<()> {
        if !hazards(expr).has_interpreted_call {
            return Some(());
        }
        // The body of an inlined function may skip an argument.
        if matches!(expr, Expr::Function(_)) && FunctionCall::take_from(&mut expr.clone()).is_some() {
            return None;
        }
        let outer_count = self.guards.len();
        match expr {
            Expr::Function(function) => {
                if let Some((_, call)) = typed_result(function) {
                    *expr = call.clone();
                    return self.split(expr);
                }
                self.split_arguments(function)?;
                if let Some(callee) = Callee::named(&function.name) {
                    *expr = self.add_call(callee, function)?;
                }
            }
            Expr::BinaryOp { left, op, right } => {
                self.split(left)?;
                match op {
                    BinaryOperator::And => self.guards.push(Expr::IsNotFalse(nested(left))),
                    BinaryOperator::Or => self.guards.push(Expr::IsNotTrue(nested(left))),
                    _ => {}
                }
                self.split(right)?;
            }
            Expr::Case { operand: None, conditions, else_result, .. } => {
                for branch in conditions {
                    self.split(&mut branch.condition)?;
                    self.guards.push(Expr::IsTrue(nested(&branch.condition)));
                    self.split(&mut branch.result)?;
                    *self.guards.last_mut()? = Expr::IsNotTrue(nested(&branch.condition));
                }
                else_result.iter_mut().try_for_each(|result| self.split(result))?;
            }
            Expr::IsDistinctFrom(left, right) | Expr::IsNotDistinctFrom(left, right) => {
                self.split(left).and_then(|()| self.split(right))?;
            }
            Expr::Nested(operand)
            | Expr::UnaryOp { expr: operand, .. }
            | Expr::Cast { expr: operand, .. }
            | Expr::IsNull(operand)
            | Expr::IsNotNull(operand)
            | Expr::IsTrue(operand)
            | Expr::IsNotTrue(operand)
            | Expr::IsFalse(operand)
            | Expr::IsNotFalse(operand) => self.split(operand)?,
            _ => return None,
        }
        self.guards.truncate(outer_count);
        Some(())
    }

    fn split_arguments(&mut self, function: &mut Function) -> Option<()> {
        let name = fold_case(function.name.0.last()?.as_ident()?).text;
        if LAZY_FUNCTIONS.contains(&name.as_str()) {
            return None;
        }
        for argument in arguments_of(function) {
            self.split(argument)?;
            self.guards.extend((name == "coalesce").then(|| Expr::IsNull(nested(argument))));
        }
        Some(())
    }

    /// Returns the placeholder of the call's result.
    fn add_call(&mut self, callee: Callee, function: &mut Function) -> Option<Expr> {
        if callee.is_row || callee.is_set || self.calls.len().max(self.guards.len()) >= CALLS_MAX {
            return None;
        }
        // A STABLE function would see the writes of the earlier call.
        if !callee.is_volatile && self.calls.iter().any(|call| call.callee.is_volatile) {
            return None;
        }
        let and = |left, right| Expr::BinaryOp { left: nested(&left), op: BinaryOperator::And, right: nested(&right) };
        let guard = match self.guards.iter().cloned().reduce(and) {
            // The value evaluates the conditions again.
            Some(guard) if hazards(&guard).is_volatile => return None,
            Some(guard) => Some(self.operand(guard)?),
            None => None,
        };
        let arguments = arguments_of(function).map(|argument| self.operand(argument.clone())).collect::<Option<_>>()?;
        let call = Call { callee, guard, arguments };
        self.types.push(call.result_type());
        self.calls.push(call);
        Some(Expr::Value(ast::Value::Placeholder(format!("${}", self.types.len())).into()))
    }

    fn operand(&self, mut expr: Expr) -> Option<Operand> {
        if let Some(input) = self.unchanged_input(&expr) {
            return Some(Operand::Input(input));
        }
        function::inline(&mut expr).ok()?;
        let formula = Box::new(Formula::new(expr));
        formula.program(&self.types, self.program.rules, BodyKind::General).steps.as_ref()?;
        Some(Operand::Computed(formula))
    }

    /// The input whose value and type an expression has.
    fn unchanged_input(&self, expr: &Expr) -> Option<usize> {
        match expr {
            Expr::Nested(inner) => self.unchanged_input(inner),
            Expr::Cast { expr, data_type, .. } => {
                let to = column_type(data_type).ok().filter(|to| to.is_integer() || *to == ColumnType::Text)?;
                self.unchanged_input(expr).filter(|at| self.types[*at] == to)
            }
            other => variable_of_placeholder(other).filter(|at| *at < self.types.len()),
        }
    }
}
