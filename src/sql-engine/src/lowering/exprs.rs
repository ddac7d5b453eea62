//! Lowers scalar expressions. Those that the light executor implements for these types become its own, and the others
//! become calls of DataFusion's code (`kernel`).

use super::kernel::{self, is_representable_as_value};
use super::{Lowering, Scope, checked};
use datafusion::arrow::datatypes::DataType;
use datafusion::logical_expr::expr::{Case, InList, SetQuantifier};
use datafusion::logical_expr::{self as logical, Between, BinaryExpr, ExprSchemable, Like, Operator};
use light::building;
use light::expr::{self as light_expr, Conversion, NumberType};
use light::planner::unsupported;
use light::relation::{JoinKind, SubqueryKind};
use light::{Expr, Slot};
use model::program::Comparison;
use model::{Result, Value};
use sql_functions::functions::markers::PAD_FUNCTION;
use sql_functions::functions::packed_numbers;
use sql_functions::functions::session::SESSION_VALUE;

impl Lowering<'_> {
    /// Lowers an expression of an operator.
    pub(super) fn expr(&mut self, expr: &logical::Expr, scope: &Scope) -> Result<Expr> {
        let lowered = self.lower_subexpression(&kernel::fold_constants(expr)?, scope)?;
        self.charge(lowered.size_bytes()).map(|()| lowered)
    }

    /// Counts memory of the plan. Copies are counted before they are made, because nested ones multiply.
    pub(super) fn charge(&mut self, bytes: usize) -> Result<()> {
        building::charge(&mut self.expr_bytes, bytes)
    }

    /// Like `expr`, for a value that is only compared.
    pub(super) fn operand(&mut self, expr: &logical::Expr, scope: &Scope) -> Result<Expr> {
        self.expr(expr, scope).map(Expr::for_comparison)
    }

    /// Lowers a part of an expression whose constants are folded.
    pub(super) fn lower_subexpression(&mut self, expr: &logical::Expr, scope: &Scope) -> Result<Expr> {
        if self.depth >= building::DEPTH_MAX {
            return Err(building::too_deep_error());
        }
        self.depth += 1;
        let lowered = match self.native(expr, scope)? {
            Some(native) => native,
            None => self.call(expr, scope)?,
        };
        self.depth -= 1;
        Ok(lowered)
    }

    fn boxed(&mut self, expr: &logical::Expr, scope: &Scope) -> Result<Box<Expr>> {
        self.lower_subexpression(expr, scope).map(Box::new)
    }

    fn compared(&mut self, expr: &logical::Expr, scope: &Scope) -> Result<Box<Expr>> {
        Ok(Box::new(self.lower_subexpression(expr, scope)?.for_comparison()))
    }

    /// Lowers operands of which only the first is always evaluated.
    fn in_sequence<'e>(
        &mut self,
        exprs: impl IntoIterator<Item = &'e logical::Expr>,
        scope: &Scope,
    ) -> Result<Vec<Expr>> {
        let (was_conditional, mut lowered) = (self.is_conditional, Vec::new());
        for expr in exprs {
            lowered.push(self.lower_subexpression(expr, scope)?);
            self.is_conditional = true;
        }
        self.is_conditional = was_conditional;
        Ok(lowered)
    }

    /// Lowers an expression to the light executor's own operation; None if it has none, and needs a kernel.
    fn native(&mut self, expr: &logical::Expr, scope: &Scope) -> Result<Option<Expr>> {
        use logical::Expr as E;
        let is_value = |expr: &E| expr.get_type(&*scope.schema).is_ok_and(|ty| is_representable_as_value(&ty));
        let missing = || unsupported("a column of it is not available to a subquery");
        Ok(Some(match expr {
            E::Alias(alias) => self.lower_subexpression(&alias.expr, scope)?,
            E::Column(column) => Expr::Slot(scope.slot_of(column).ok_or_else(missing)?),
            E::OuterReferenceColumn(_, column) => {
                Expr::Slot(self.outer.iter().rev().find_map(|outer| outer.slot_of(column)).ok_or_else(missing)?)
            }
            E::Placeholder(placeholder) => Expr::Slot(self.parameters.argument(&placeholder.id).ok_or_else(missing)?),
            E::Literal(value, _) => Expr::Constant(self.lower_literal(value)?),
            E::Not(operand) => self.lower_subexpression(operand, scope)?.negated(),
            E::IsNull(operand) if is_value(operand) => self.is_null(operand, scope)?,
            E::IsNotNull(operand) if is_value(operand) => self.is_null(operand, scope)?.negated(),
            E::BinaryExpr(binary) if is_value(&binary.left) && is_value(&binary.right) => {
                return self.binary(expr, binary, scope);
            }
            E::Between(Between { expr: value, negated, low, high }) if is_value(value) && !value.is_volatile() => {
                let value = self.compared(value, scope)?;
                self.charge(value.size_bytes())?;
                let low = Expr::Compare(Comparison::GreaterOrEqual, value.clone(), self.compared(low, scope)?);
                let high = Expr::Compare(Comparison::LessOrEqual, value, self.compared(high, scope)?);
                negated_if(*negated, Expr::all(vec![low, high]))
            }
            E::InList(InList { expr: value, list, negated }) if is_value(value) => {
                let items =
                    list.iter().map(|item| self.compared(item, scope).map(|item| *item)).collect::<Result<_>>()?;
                negated_if(*negated, Expr::In(self.compared(value, scope)?, Box::new(Expr::List(items))))
            }
            E::Like(Like { negated, expr: text, pattern, escape_char: None, case_insensitive }) => {
                let (text, pattern) = (self.boxed(text, scope)?, self.boxed(pattern, scope)?);
                let has_row_pattern = !pattern.reads_only(&|slot| self.is_argument(slot));
                negated_if(*negated, Expr::Like { text, pattern, ignores_case: *case_insensitive, has_row_pattern })
            }
            E::Case(case) if case.expr.as_deref().is_none_or(|value| is_value(value) && !value.is_volatile()) => {
                self.case(case, scope)?
            }
            E::Cast(cast) if is_value(&cast.expr) => {
                let Some(conversion) =
                    conversion(&checked(cast.expr.get_type(&*scope.schema))?, cast.field.data_type())
                else {
                    return Ok(None);
                };
                let operand = self.lower_subexpression(&cast.expr, scope)?;
                conversion.into_iter().fold(operand, |operand, conversion| Expr::Convert(conversion, Box::new(operand)))
            }
            E::ScalarFunction(call) => return self.function(expr, call.func.name(), &call.args, scope),
            E::Exists(exists) => {
                negated_if(exists.negated, self.subquery(&exists.subquery, |_| SubqueryKind::Exists, scope)?)
            }
            E::ScalarSubquery(subquery) => self.subquery(subquery, SubqueryKind::Scalar, scope)?,
            E::InSubquery(test) => negated_if(test.negated, self.in_subquery(&test.expr, &test.subquery, scope)?),
            E::SetComparison(test) => match (test.op, test.quantifier) {
                (Operator::Eq, SetQuantifier::Any) => self.in_subquery(&test.expr, &test.subquery, scope)?,
                (Operator::NotEq, SetQuantifier::All) => self.in_subquery(&test.expr, &test.subquery, scope)?.negated(),
                _ => return Err(unsupported("it compares with ANY or ALL of a subquery")),
            },
            _ => return Ok(None),
        }))
    }

    fn is_null(&mut self, operand: &logical::Expr, scope: &Scope) -> Result<Expr> {
        Ok(match self.lower_subexpression(operand, scope)? {
            // A parameter that is NULL gets a plan of its own, so `$1 IS NULL OR a = $1` can use an index.
            Expr::Slot(slot) if self.is_argument(slot) => Expr::boolean(false),
            operand => Expr::IsNull(Box::new(operand)),
        })
    }

    fn binary(&mut self, whole: &logical::Expr, binary: &BinaryExpr, scope: &Scope) -> Result<Option<Expr>> {
        let (left, right) = (&*binary.left, &*binary.right);
        let operator = match binary.op {
            Operator::And => return Ok(Some(Expr::all(self.in_sequence(chained(whole, Operator::And), scope)?))),
            Operator::Or => {
                let branches = self.in_sequence(chained(whole, Operator::Or), scope)?;
                return Ok(Some(Expr::any(branches).equalities_as_list(self.parameters.types.len())));
            }
            Operator::IsDistinctFrom | Operator::IsNotDistinctFrom => {
                let distinct = Expr::IsDistinct(self.compared(left, scope)?, self.compared(right, scope)?);
                return Ok(Some(negated_if(binary.op == Operator::IsNotDistinctFrom, distinct)));
            }
            Operator::Plus => light_expr::Operator::Add,
            Operator::Minus => light_expr::Operator::Subtract,
            Operator::Multiply => light_expr::Operator::Multiply,
            Operator::Divide => light_expr::Operator::Divide,
            Operator::Modulo => light_expr::Operator::Remainder,
            other => {
                return comparison_of(other)
                    .map(|comparison| self.comparison(comparison, left, right, scope))
                    .transpose();
            }
        };
        self.arithmetic(whole, operator, [left, right], scope)
    }

    fn comparison(
        &mut self,
        comparison: Comparison,
        left: &logical::Expr,
        right: &logical::Expr,
        scope: &Scope,
    ) -> Result<Expr> {
        let operands = [*self.compared(left, scope)?, *self.compared(right, scope)?];
        Expr::compare(comparison, operands, &|slot| self.parameters.is_array(slot))
    }

    fn arithmetic(
        &mut self,
        whole: &logical::Expr,
        operator: light_expr::Operator,
        [left, right]: [&logical::Expr; 2],
        scope: &Scope,
    ) -> Result<Option<Expr>> {
        use light_expr::Operator::{Add, Multiply, Subtract};
        let [result, a, b] = [whole, left, right].map(|expr| checked(expr.get_type(&*scope.schema)));
        let (result, a, b) = (result?, a?, b?);
        let are_decimals = matches!((&a, &b), (DataType::Decimal128(..), DataType::Decimal128(..)));
        let ty = match (integer_bits(&result), &result) {
            (Some(bits), _) if a == result && b == result => NumberType::Integer { bits },
            // Only below 38 digits is the type sure to hold the result; wider operations are left to DataFusion.
            (_, DataType::Decimal128(..38, _)) if are_decimals && matches!(operator, Add | Subtract | Multiply) => {
                NumberType::Decimal
            }
            _ => return Ok(None),
        };
        Ok(Some(Expr::Arithmetic(operator, ty, self.boxed(left, scope)?, self.boxed(right, scope)?)))
    }

    fn function(
        &mut self,
        whole: &logical::Expr,
        name: &str,
        args: &[logical::Expr],
        scope: &Scope,
    ) -> Result<Option<Expr>> {
        use light_expr::Operator::{Add, Multiply, Subtract};
        Ok(Some(match (name, args) {
            ("integer_add", [a, b]) => return self.arithmetic(whole, Add, [a, b], scope),
            ("integer_subtract", [a, b]) => return self.arithmetic(whole, Subtract, [a, b], scope),
            ("integer_multiply", [a, b]) => return self.arithmetic(whole, Multiply, [a, b], scope),
            ("coalesce" | "nvl", _) => Expr::Coalesce(self.in_sequence(args, scope)?),
            ("as_written" | packed_numbers::AS_RESULT, [value, _]) => self.lower_subexpression(value, scope)?,
            (packed_numbers::AS_DECIMAL, [value, _]) => {
                let DataType::Decimal128(_, scale) = checked(whole.get_type(&*scope.schema))? else { return Ok(None) };
                Expr::Convert(Conversion::ToDecimal { scale: scale.unsigned_abs() }, self.boxed(value, scope)?)
            }
            // A plan without arguments, not even the time, is run once and never cached.
            (SESSION_VALUE, [value]) if self.parameters.types.is_empty() => self.lower_subexpression(value, scope)?,
            ("trim_padding", [value]) => Expr::Convert(Conversion::TrimPadding, self.boxed(value, scope)?),
            (PAD_FUNCTION, [value, length]) => {
                let Expr::Constant(Value::Integer(length)) = self.lower_subexpression(length, scope)? else {
                    return Ok(None);
                };
                Expr::Convert(Conversion::Pad { length: length as u32 }, self.boxed(value, scope)?)
            }
            _ => return Ok(None),
        }))
    }

    fn case(&mut self, case: &Case, scope: &Scope) -> Result<Expr> {
        let tested = case.expr.as_ref().map(|value| self.compared(value, scope)).transpose()?;
        let branches = case.when_then_expr.iter().flat_map(|(when, then)| [&**when, &**then]);
        let mut parts = self.in_sequence(branches.chain(case.else_expr.as_deref()), scope)?;
        parts.extend(case.else_expr.is_none().then_some(Expr::NULL));
        self.charge(tested.as_ref().map_or(0, |tested| tested.size_bytes() * case.when_then_expr.len()))?;
        for (branch, tested) in parts.as_chunks_mut::<2>().0.iter_mut().zip(tested.iter().cycle()) {
            let when = std::mem::replace(&mut branch[0], Expr::NULL).for_comparison();
            branch[0] = Expr::Compare(Comparison::Equal, tested.clone(), Box::new(when));
        }
        Ok(Expr::case(parts))
    }

    fn in_subquery(&mut self, value: &logical::Expr, subquery: &logical::Subquery, scope: &Scope) -> Result<Expr> {
        // The rows of the subquery become one list, and lists do not nest in messages.
        if subquery.subquery.schema().fields().iter().any(|field| field.data_type().is_nested()) {
            return Err(unsupported("it searches the rows of a subquery for an array"));
        }
        Ok(Expr::In(self.compared(value, scope)?, Box::new(self.subquery(subquery, SubqueryKind::List, scope)?)))
    }

    /// Plans a subquery as a join that runs before the expression, and returns the slot of its result.
    fn subquery(
        &mut self,
        subquery: &logical::Subquery,
        kind: fn(Slot) -> SubqueryKind,
        scope: &Scope,
    ) -> Result<Expr> {
        let pending = std::mem::take(&mut self.pending);
        let (is_conditional, is_output) =
            (std::mem::take(&mut self.is_conditional), std::mem::take(&mut self.is_output));
        self.outer.push(scope.clone());
        let (relation, inner) = self.lower_input(&subquery.subquery)?;
        self.outer.pop();
        (self.pending, self.is_conditional, self.is_output) = (pending, is_conditional, is_output);
        let kind = kind(inner.slots.first().copied().unwrap_or_default());
        if kind != SubqueryKind::Exists && inner.slots.len() != 1 {
            return Err(unsupported("a subquery in it has several columns"));
        }
        if is_conditional {
            building::check_conditional_subquery(&relation, kind)?;
        }
        let result = self.new_slot();
        let is_known = |slot: &Slot| {
            let fills = |(_, join): &(_, JoinKind)| matches!(join, JoinKind::Subquery { result, .. } if result == slot);
            self.is_argument(*slot) || self.uncorrelated.iter().any(fills)
        };
        let list = if relation.free_slots().iter().all(is_known) { &mut self.uncorrelated } else { &mut self.pending };
        list.push((relation, JoinKind::Subquery { kind, result }));
        Ok(Expr::Slot(result))
    }
}

fn negated_if(is_negated: bool, expr: Expr) -> Expr {
    if is_negated { expr.negated() } else { expr }
}

/// The operands of a chain of one operator, from left to right.
fn chained(expr: &logical::Expr, operator: Operator) -> Vec<&logical::Expr> {
    let (mut operands, mut unread) = (Vec::new(), vec![expr]);
    while let Some(expr) = unread.pop() {
        match expr {
            logical::Expr::BinaryExpr(binary) if binary.op == operator => {
                unread.extend([&*binary.right, &*binary.left])
            }
            other => operands.push(other),
        }
    }
    operands
}

fn comparison_of(operator: Operator) -> Option<Comparison> {
    Some(match operator {
        Operator::Eq => Comparison::Equal,
        Operator::NotEq => Comparison::NotEqual,
        Operator::Lt => Comparison::Less,
        Operator::LtEq => Comparison::LessOrEqual,
        Operator::Gt => Comparison::Greater,
        Operator::GtEq => Comparison::GreaterOrEqual,
        _ => return None,
    })
}

fn integer_bits(ty: &DataType) -> Option<u8> {
    match ty {
        DataType::Int16 => Some(16),
        DataType::Int32 => Some(32),
        DataType::Int64 => Some(64),
        _ => None,
    }
}

/// Returns the native form of a cast, which is no conversion at all if both types have the same values. Returns None
/// for a cast that DataFusion must do.
fn conversion(from: &DataType, to: &DataType) -> Option<Option<Conversion>> {
    // The digits before the point, and those after it.
    let digits = |ty: &DataType| match ty {
        DataType::Int16 => Some((5, 0)),
        DataType::Int32 => Some((10, 0)),
        DataType::Int64 => Some((19, 0)),
        DataType::Decimal128(precision, scale) => Some((i16::from(*precision) - i16::from(*scale), *scale)),
        _ => None,
    };
    match (from, to, integer_bits(from), integer_bits(to)) {
        _ if !is_representable_as_value(to) => None,
        _ if from == to || from.is_null() || from.is_string() && to.is_string() => Some(None),
        (DataType::Float32, DataType::Float64, ..) => Some(None),
        (.., Some(narrow), Some(bits)) => Some((bits < narrow).then_some(Conversion::ToInteger { bits })),
        (_, DataType::Float64, Some(_), _) => Some(Some(Conversion::ToDouble)),
        (_, DataType::Decimal128(_, scale), ..) => {
            let (from, to) = (digits(from)?, digits(to)?);
            (from.0 <= to.0 && from.1 <= to.1).then_some(Some(Conversion::ToDecimal { scale: scale.unsigned_abs() }))
        }
        (DataType::Date32 | DataType::Timestamp(..), DataType::Timestamp(_, zone), ..) => {
            Some(Some(Conversion::ToTimestamp { has_zone: zone.is_some() }))
        }
        _ => None,
    }
}
