//! Lowers a typed tree to an expression of DataFusion, from the leaves up. Constant parts are evaluated at once.

mod catalog;
mod constants;
mod engine;
mod keys;
mod native;
mod routines;
mod session;
mod subqueries;

pub use keys::{Purpose, has_bytewise_equality};
pub use session::is_server_call;

use crate::forms::{self, Digits, general_form};
use crate::kernels::{FOLDING_WORK_MAX, Kernel, call_definition};
use crate::{Planner, expected};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{Column, DFSchema};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{self as df, ExprSchemable, cast, lit};
use datafusion::scalar::ScalarValue;
use model::Value;
use model::budget::with_work_limit;
use scalar::evaluate::Inputs;
use scalar::{ColumnId, Expr, Modifier, Operation, Type, builtins};
use sql_functions::errors::to_datafusion_error;
use std::sync::Arc;
use subqueries::Use;

/// An expression of DataFusion, with what it does not know about it.
#[derive(Clone)]
pub struct Lowered {
    pub expr: df::Expr,
    pub ty: Type,
    pub form: DataType,
    pub origin: Origin,
}

#[derive(Clone)]
pub enum Origin {
    Constant(Value),
    /// The values of a table's column, which has no negative zero.
    Stored,
    /// A kernel. One around it takes over its tree and its inputs, so that the values between them stay values.
    Kernel(Arc<(Expr, Vec<Lowered>)>),
    Other,
}

impl Lowered {
    pub fn new(expr: df::Expr, ty: Type, form: DataType) -> Self {
        Self { expr, ty, form, origin: Origin::Other }
    }

    /// For an expression in the general form of its type.
    pub fn general(expr: df::Expr, ty: Type) -> Self {
        Self::new(expr, ty.clone(), general_form(&ty))
    }

    pub fn constant(value: Value, ty: Type) -> DfResult<Self> {
        let fixed = if let Value::Decimal(number) = value { Digits::of_constant(number).form() } else { None };
        let form = fixed.unwrap_or_else(|| general_form(&ty));
        Self::constant_in(value, ty, form)
    }

    fn constant_in(value: Value, ty: Type, form: DataType) -> DfResult<Self> {
        let literal = match &value {
            Value::Null => ScalarValue::try_new_null(&form)?,
            _ => ScalarValue::try_from_array(
                &forms::write(std::slice::from_ref(&value), &ty, &form).map_err(to_datafusion_error)?,
                0,
            )?,
        };
        Ok(Self { expr: lit(literal), ty, form, origin: Origin::Constant(value) })
    }

    pub fn as_constant(&self) -> Option<&Value> {
        if let Origin::Constant(value) = &self.origin { Some(value) } else { None }
    }

    pub fn is_stored(&self) -> bool {
        matches!(self.origin, Origin::Stored)
    }

    /// The column that holds this value. It is no constant, since an outer join may put NULLs into it.
    pub fn in_column(&self, name: Column) -> Self {
        let origin = if self.is_stored() { Origin::Stored } else { Origin::Other };
        Self { expr: df::Expr::Column(name), ty: self.ty.clone(), form: self.form.clone(), origin }
    }

    /// Applies Arrow's cast, which must keep the value.
    pub fn cast_to(&self, form: &DataType) -> DfResult<df::Expr> {
        match self.expr.as_literal() {
            _ if self.form == *form => Ok(self.expr.clone()),
            Some(null) if null.is_null() => ScalarValue::try_new_null(form).map(lit),
            Some(literal) => literal.cast_to(form).map(lit),
            None => Ok(cast(self.expr.clone(), form.clone())),
        }
    }
}

/// Builds the call of an entry that the planner adds.
pub fn call(id: &str, operands: impl Into<Vec<Expr>>, ty: Type) -> DfResult<Expr> {
    Ok(Expr::new(Operation::Call(expected(builtins().by_id(id), id)?), operands, ty))
}

/// The form that holds the values of several expressions of one type.
pub fn common_form<'v>(values: impl IntoIterator<Item = &'v Lowered>, ty: &Type) -> DataType {
    let forms = values.into_iter().filter(|it| it.as_constant() != Some(&Value::Null)).map(|it| Digits::of(&it.form));
    Digits::common(forms)
        .filter(|_| ty.is_same(&Type::NUMERIC))
        .and_then(Digits::form)
        .unwrap_or_else(|| general_form(ty))
}

/// Joins conditions as a balanced tree, because DataFusion's passes recurse.
fn connect(mut operands: Vec<df::Expr>, operator: df::Operator) -> df::Expr {
    if operands.len() < 2 {
        return operands.pop().unwrap_or_else(|| lit(operator == df::Operator::And));
    }
    let later = operands.split_off(operands.len() / 2);
    df::binary_expr(connect(operands, operator), operator, connect(later, operator))
}

fn is_total(node: &Expr) -> bool {
    match node.operation {
        Operation::Call(entry) => {
            node.ty == Type::NUMERIC && matches!(entry.signature.name.as_str(), "+" | "-" | "*" | "mean" | "trim_scale")
        }
        _ => node.operands.is_empty(),
    }
}

/// Whether a tree reads the subject of a form around it.
fn reads_subject(expr: &Expr) -> bool {
    match expr.operation {
        Operation::Subject => true,
        Operation::With | Operation::ForEach => expr.operands.iter().take(1).any(reads_subject),
        _ => expr.operands.iter().any(reads_subject),
    }
}

fn with_subject(expr: &Expr, subject: &Expr) -> Expr {
    let inner = |(position, operand): (usize, &Expr)| match expr.operation {
        Operation::With | Operation::ForEach if position > 0 => operand.clone(),
        _ => with_subject(operand, subject),
    };
    match expr.operation {
        Operation::Subject => subject.clone(),
        _ => Expr::new(
            expr.operation.clone(),
            expr.operands.iter().enumerate().map(inner).collect::<Vec<_>>(),
            expr.ty.clone(),
        ),
    }
}

/// Returns the node by which a kernel's tree reads a value, and adds to the kernel's inputs.
fn embed(value: &Lowered, inputs: &mut Vec<Lowered>) -> Expr {
    fn renumbered(tree: &Expr, old: &[Lowered], inputs: &mut Vec<Lowered>) -> Expr {
        match tree.operation {
            Operation::Column(id) => embed(&old[id.0], inputs),
            _ => Expr::new(
                tree.operation.clone(),
                tree.operands.iter().map(|it| renumbered(it, old, inputs)).collect::<Vec<_>>(),
                tree.ty.clone(),
            ),
        }
    }
    match &value.origin {
        Origin::Constant(constant) => Expr::constant(constant.clone(), value.ty.clone()),
        Origin::Kernel(kernel) => renumbered(&kernel.0, &kernel.1, inputs),
        Origin::Stored | Origin::Other => {
            inputs.push(value.clone());
            Expr::column(ColumnId(inputs.len() - 1), value.ty.clone())
        }
    }
}

impl Planner<'_> {
    /// `input` has the columns of the current query. All others belong to enclosing ones.
    pub(crate) fn lower(&mut self, expr: &Expr, input: &DFSchema) -> DfResult<Lowered> {
        model::budget::checkpoint();
        if let Some(lowered) = self.form_with_effect(expr, input)? {
            return Ok(lowered);
        }
        let ty = expr.ty.clone();
        match (&expr.operation, &expr.operands[..]) {
            (Operation::Constant(constant), _) => Lowered::constant(constant.0.clone(), ty),
            (Operation::Parameter(position), _) => match self.parameters.get(*position) {
                Some(value) => Lowered::constant(value.clone(), ty),
                None => Err(to_datafusion_error(sql_functions::errors::missing_parameter_error())),
            },
            (Operation::Column(id), _) => self.column(*id, input),
            (Operation::Subquery(position), _) => self.subquery(*position, expr, input, Use::Value),
            (Operation::With, [subject, body])
                if subject.operands.is_empty()
                    && !matches!(
                        subject.operation,
                        Operation::Call(_) | Operation::Routine(_) | Operation::Subquery(_)
                    ) =>
            {
                self.lower(&with_subject(body, subject), input)
            }
            (Operation::With | Operation::ForEach, _) => self.one_kernel(expr, input),
            (operation, operands) => {
                let operands = self.lower_all(operands, input)?;
                self.apply(operation, &operands, ty)
            }
        }
    }

    /// Like `lower`, for a condition whose NULL counts as false.
    pub(crate) fn lower_condition(&mut self, expr: &Expr, input: &DFSchema) -> DfResult<Lowered> {
        match expr.operation {
            Operation::Subquery(position) => self.subquery(position, expr, input, Use::Condition),
            Operation::And => {
                let operands = expr.operands.iter().map(|operand| self.lower_condition(operand, input));
                let operands = operands.collect::<DfResult<Vec<_>>>()?;
                self.apply(&expr.operation, &operands, Type::BOOL)
            }
            _ => self.lower(expr, input),
        }
    }

    pub(crate) fn lower_all<'e>(
        &mut self,
        exprs: impl IntoIterator<Item = &'e Expr>,
        input: &DFSchema,
    ) -> DfResult<Vec<Lowered>> {
        exprs.into_iter().map(|expr| self.lower(expr, input)).collect()
    }

    fn column(&self, id: ColumnId, input: &DFSchema) -> DfResult<Lowered> {
        let mut value = expected(self.columns.get(&id), "a column")?.clone();
        if let df::Expr::Column(name) = &value.expr
            && !input.has_column(name)
        {
            value.expr =
                df::Expr::OuterReferenceColumn(Arc::new(Field::new("", value.form.clone(), true)), name.clone());
        }
        Ok(value)
    }

    fn one_kernel(&mut self, expr: &Expr, input: &DFSchema) -> DfResult<Lowered> {
        let mut inputs = Vec::new();
        let tree = self.whole_tree(expr, input, &mut inputs)?;
        self.kernel(tree, inputs, general_form(&expr.ty))
    }

    /// Takes all of a tree into a kernel, which evaluates its branches only where they are chosen.
    fn whole_tree(&mut self, expr: &Expr, input: &DFSchema, inputs: &mut Vec<Lowered>) -> DfResult<Expr> {
        let needs_engine = match expr.operation {
            Operation::Call(entry) => entry.body.is_none(),
            Operation::Routine(_) => true,
            _ => matches!(expr.operation, Operation::Column(_) | Operation::Parameter(_) | Operation::Subquery(_)),
        };
        if needs_engine && !reads_subject(expr) {
            return Ok(embed(&self.lower(expr, input)?, inputs));
        }
        let operands =
            expr.operands.iter().map(|it| self.whole_tree(it, input, inputs)).collect::<DfResult<Vec<_>>>()?;
        Ok(Expr::new(expr.operation.clone(), operands, expr.ty.clone()))
    }

    pub(crate) fn apply(&self, operation: &Operation, operands: &[Lowered], ty: Type) -> DfResult<Lowered> {
        let is_constant = operands.iter().all(|operand| operand.as_constant().is_some());
        let form = match (operation, ty.modifier(), operands.first().and_then(|it| Digits::of(&it.form))) {
            (Operation::Routine(number), ..) => return self.routine_call(*number, operands, ty),
            (Operation::Call(entry), ..) if entry.body.is_none() && entry.is_lenient => {
                return self.engine_call(entry, operands, ty);
            }
            (Operation::Call(entry), ..) if entry.body.is_none() => {
                let call = self.catalog_call(entry, operands, &ty)?;
                return call.map_or_else(|| self.session_call(entry, operands, ty), Ok);
            }
            (Operation::Call(entry), ..) if entry.signature.returns_set => DataType::new_list(general_form(&ty), true),
            // A decimal is never NaN, which a declared type would allow.
            (Operation::Call(entry), Modifier::Decimal { precision: precision @ ..=38, scale }, Some(_))
                if entry.id == "::numeric(numeric,bool)" && (0..=precision as i16).contains(&scale) =>
            {
                DataType::Decimal128(precision as u8, scale as i8)
            }
            _ => general_form(&ty),
        };
        if !is_constant && let Some(native) = self.native(operation, operands, &ty)? {
            return Ok(native);
        }
        let mut inputs = Vec::new();
        let operands: Vec<Expr> = operands.iter().map(|operand| embed(operand, &mut inputs)).collect();
        self.kernel(Expr::new(operation.clone(), operands, ty), inputs, form)
    }

    pub(crate) fn function(&self, name: &str, arguments: Vec<df::Expr>) -> DfResult<df::Expr> {
        Ok(expected(self.names.get_function_meta(name), name)?.call(arguments))
    }

    /// A constant that fails stays a kernel, and fails only if a row reaches it.
    pub(crate) fn kernel(&self, mut tree: Expr, mut inputs: Vec<Lowered>, form: DataType) -> DfResult<Lowered> {
        if inputs.is_empty()
            && !form.is_nested()
            && let Ok(value) = with_work_limit(FOLDING_WORK_MAX, || Inputs::new(&[], &[], self.style).evaluate(&tree))
            && constants::may_replace(&value, &tree)
        {
            return Lowered::constant(value.into_owned(), tree.ty.clone());
        }
        constants::extract_large(&mut tree, &mut inputs)?;
        let arguments =
            [lit(call_definition(&tree, self.style))].into_iter().chain(inputs.iter().map(|it| it.expr.clone()));
        Ok(Lowered {
            expr: if tree.nodes().all(is_total) { Kernel::TotalTree } else { Kernel::Tree }.call(&form, arguments)?,
            ty: tree.ty.clone(),
            form,
            origin: Origin::Kernel(Arc::new((tree, inputs))),
        })
    }

    /// A scan marks some columns with their types, and DataFusion wants equal marks in the terms of a recursive query.
    pub(crate) fn without_marks(&self, value: Lowered, input: &DFSchema) -> DfResult<Lowered> {
        if value.expr.to_field(input)?.1.metadata().is_empty() {
            return Ok(value);
        }
        let mut inputs = Vec::new();
        self.kernel(embed(&value, &mut inputs), inputs, value.form.clone())
    }

    /// Puts a value into its general form, or into one that `common_form` has chosen.
    pub(crate) fn convert(&self, value: &Lowered, form: &DataType) -> DfResult<Lowered> {
        match value.as_constant() {
            _ if value.form == *form => Ok(value.clone()),
            _ if Digits::of(form).is_some() => Ok(Lowered::new(value.cast_to(form)?, value.ty.clone(), form.clone())),
            Some(constant) => Lowered::constant_in(constant.clone(), value.ty.clone(), form.clone()),
            None => {
                let mut inputs = Vec::new();
                self.kernel(embed(value, &mut inputs), inputs, form.clone())
            }
        }
    }
}
