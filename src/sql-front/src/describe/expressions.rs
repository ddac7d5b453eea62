//! Infers the types of expressions, and those of the parameters in them from their context.

use super::parameters::placeholder;
use super::queries::Inference;
use super::rules::{
    InferredType, NOT_INFERRED, UNTYPED, arithmetic_operand, arithmetic_result, array_type, cast_target_type,
    common_inferred_type, common_type, element_type, is_float, is_known, is_number, literal_type, operand_type,
    text_if_untyped,
};
use model::Result;
use postgres::types::{NO_MODIFIER, Type};
use sql_syntax::types::is_plain_numeric;
use sql_syntax::walk::{self, ReadingVisitor};
use sqlparser::ast::{AccessExpr, BinaryOperator, CaseWhen, Expr, Query, Subscript, UnaryOperator};

impl Inference<'_> {
    pub fn expr(&mut self, expr: &Expr) -> Result<InferredType> {
        if let Some(ty) = self.parameters.visit(expr) {
            return Ok(InferredType::of(ty));
        }
        Ok(InferredType::of(match expr {
            Expr::CompoundIdentifier(parts) => match &parts[..] {
                [table, name] => return Ok(self.column(&table.value, &name.value)),
                _ => NOT_INFERRED,
            },
            Expr::Nested(inner) => return self.expr(inner),
            Expr::Collate { expr: inner, .. } => return Ok(InferredType { source: None, ..self.expr(inner)? }),
            Expr::Value(_) => literal_type(expr).unwrap_or(NOT_INFERRED),
            Expr::TypedString(typed) => return Ok(cast_target_type(&typed.data_type, &**self.schema)),
            Expr::Interval(_) => Type::INTERVAL,
            Expr::Cast { expr: operand, data_type, .. } => {
                let target = cast_target_type(data_type, &**self.schema);
                let from = self.cast(operand, target.ty)?;
                // Floats and strings vary in scale, so the engine pads them. A parameter's scale is known in planning.
                let varies = (is_float(from.ty) || is_text(from.ty)) && placeholder(operand).is_none();
                return Ok(InferredType {
                    is_padded: is_plain_numeric(data_type) && (from.is_padded || varies),
                    ..target
                });
            }
            Expr::UnaryOp { op, expr: operand } => match literal_type(expr) {
                Some(ty) => ty,
                None => self.unary(*op, operand)?,
            },
            Expr::BinaryOp { left, op, right } => return self.binary(left, op, right),
            Expr::Function(function) => return self.function(function),
            Expr::Case { operand, conditions, else_result, .. } => {
                return self.case(operand.as_deref(), conditions, else_result.as_deref());
            }
            Expr::Array(array) => array_type(self.unify(&Vec::from_iter(&array.elem))?.ty),
            Expr::Subquery(query) => {
                let first =
                    self.query(query, &[])?.first().map_or(InferredType::of(NOT_INFERRED), |(_, column)| *column);
                return Ok(InferredType { source: None, ..first });
            }
            Expr::CompoundFieldAccess { root, access_chain } => self.subscripts(root, access_chain)?,
            _ if self.predicate(expr)? => Type::BOOL,
            _ => match self.keyword_call(expr)? {
                Some(ty) => ty,
                None => self.children(expr).map(|()| NOT_INFERRED)?,
            },
        }))
    }

    /// Infers an expression that is converted to this type.
    pub fn infer_expr_as(&mut self, expr: &Expr, ty: Type) -> Result<()> {
        self.expr(expr)?;
        self.parameters.infer_without_cast(expr, ty);
        Ok(())
    }

    /// Infers the expressions and queries within an expression that says nothing about their types.
    pub fn children(&mut self, expr: &Expr) -> Result<()> {
        walk::read(expr, &mut Children { inference: self, depth: 0 })
    }

    /// Infers the operand of a CAST, and returns its type.
    fn cast(&mut self, operand: &Expr, target: Type) -> Result<InferredType> {
        if let (Expr::Array(array), Some(element)) = (operand, target.element()) {
            array.elem.iter().try_for_each(|item| self.cast(item, element).map(drop))?;
            return Ok(InferredType::of(target));
        }
        let typed = self.expr(operand)?;
        self.parameters.cast(operand, target);
        Ok(typed)
    }

    /// Infers values that are converted to their common type, and returns that.
    fn unify(&mut self, values: &[&Expr]) -> Result<InferredType> {
        let each = values.iter().map(|value| self.expr(value)).collect::<Result<Vec<_>>>()?;
        self.parameters.cast_fractional_parameters(values, &each);
        let typed = common_inferred_type(each);
        let typed = InferredType { ty: text_if_untyped(typed.ty), ..typed };
        values.iter().for_each(|value| self.parameters.infer(value, typed.ty));
        Ok(typed)
    }

    fn case(
        &mut self,
        operand: Option<&Expr>,
        branches: &[CaseWhen],
        otherwise: Option<&Expr>,
    ) -> Result<InferredType> {
        let mut conditions = branches.iter().map(|branch| &branch.condition);
        match operand {
            Some(operand) => _ = self.unify(&std::iter::once(operand).chain(conditions).collect::<Vec<_>>())?,
            None => conditions.try_for_each(|condition| self.infer_expr_as(condition, Type::BOOL))?,
        }
        // PostgreSQL prefers the type of ELSE, which is NULL if it is left out.
        let results: Vec<&Expr> = otherwise.into_iter().chain(branches.iter().map(|branch| &branch.result)).collect();
        self.unify(&results).map(|typed| {
            if otherwise.is_some() { typed } else { InferredType { modifier: NO_MODIFIER, domain: None, ..typed } }
        })
    }

    /// Infers the operands of a predicate. Returns false for any other expression.
    fn predicate(&mut self, expr: &Expr) -> Result<bool> {
        use Expr as E;
        match expr {
            E::IsTrue(operand) | E::IsNotTrue(operand) | E::IsFalse(operand) | E::IsNotFalse(operand) => {
                self.infer_expr_as(operand, Type::BOOL)?
            }
            E::IsUnknown(operand) | E::IsNotUnknown(operand) => self.infer_expr_as(operand, Type::BOOL)?,
            E::IsNull(operand) | E::IsNotNull(operand) => {
                let ty = self.expr(operand)?.ty;
                self.parameters.cast(operand, ty);
            }
            E::IsDistinctFrom(left, right) | E::IsNotDistinctFrom(left, right) => self.compare(left, &[right])?,
            E::Between { expr, low, high, .. } => self.compare(expr, &[low, high])?,
            E::InList { expr, list, .. } => self.compare(expr, &Vec::from_iter(list))?,
            E::InSubquery { expr, subquery, .. } => self.compare_with_rows(expr, subquery)?,
            E::Like { any: true, expr, pattern, .. } | E::ILike { any: true, expr, pattern, .. } => {
                self.compare_with_elements(expr, pattern)?
            }
            E::Like { expr, pattern, .. } | E::ILike { expr, pattern, .. } | E::SimilarTo { expr, pattern, .. } => {
                self.infer_expr_as(expr, Type::TEXT)?;
                self.infer_expr_as(pattern, Type::TEXT)?;
            }
            E::AnyOp { left, right, .. } | E::AllOp { left, right, .. } => match &**right {
                E::Subquery(query) => self.compare_with_rows(left, query)?,
                array => self.compare_with_elements(left, array)?,
            },
            E::Exists { subquery, .. } => _ = self.query(subquery, &[])?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Infers a value, or a row, and those with which it is compared.
    fn compare(&mut self, left: &Expr, others: &[&Expr]) -> Result<()> {
        if let Expr::Tuple(members) = left {
            if let [Expr::Subquery(query)] = others {
                return self.compare_with_rows(left, query);
            }
            return members.iter().enumerate().try_for_each(|(at, member)| {
                let others =
                    others.iter().filter_map(|row| if let Expr::Tuple(row) = row { row.get(at) } else { None });
                self.compare(member, &others.collect::<Vec<_>>())
            });
        }
        let values = || std::iter::once(left).chain(others.iter().copied());
        let (mut all, mut without_parameters) = (UNTYPED, UNTYPED);
        for value in values() {
            let ty = self.expr(value)?.ty;
            all = common_type(all, ty);
            if placeholder(value).is_none() {
                without_parameters = common_type(without_parameters, ty);
            }
        }
        for value in values() {
            self.parameters.infer(value, operand_type(text_if_untyped(all)));
            self.parameters.infer_without_cast(value, without_parameters);
        }
        Ok(())
    }

    fn compare_with_rows(&mut self, left: &Expr, query: &Query) -> Result<()> {
        let members = if let Expr::Tuple(members) = left { &members[..] } else { std::slice::from_ref(left) };
        for (member, (_, column)) in members.iter().zip(self.query(query, &[])?) {
            self.expr(member)?;
            self.parameters.infer(member, operand_type(column.ty));
        }
        Ok(())
    }

    fn compare_with_elements(&mut self, left: &Expr, array: &Expr) -> Result<()> {
        if let Expr::Array(array) = array {
            return self.compare(left, &Vec::from_iter(&array.elem));
        }
        let (value, elements) = (self.expr(left)?.ty, self.expr(array)?.ty);
        self.parameters.infer(left, operand_type(element_type(elements)));
        if is_known(value) {
            self.parameters.infer_without_cast(array, array_type(operand_type(value)));
        }
        self.parameters.infer(array, Type::TEXT_ARRAY);
        Ok(())
    }

    fn unary(&mut self, op: UnaryOperator, operand: &Expr) -> Result<Type> {
        match op {
            UnaryOperator::Not => self.infer_expr_as(operand, Type::BOOL).map(|()| Type::BOOL),
            UnaryOperator::PGSquareRoot | UnaryOperator::PGCubeRoot => {
                self.infer_expr_as(operand, Type::FLOAT8).map(|()| Type::FLOAT8)
            }
            _ => {
                self.parameters.infer(operand, Type::FLOAT8);
                self.parameters.cast_bigint_parameter(operand);
                Ok(self.expr(operand)?.ty)
            }
        }
    }

    fn binary(&mut self, left: &Expr, op: &BinaryOperator, right: &Expr) -> Result<InferredType> {
        use BinaryOperator as O;
        match op {
            O::Eq | O::NotEq | O::Lt | O::LtEq | O::Gt | O::GtEq => {
                return self.compare(left, &[right]).map(|()| InferredType::of(Type::BOOL));
            }
            O::And | O::Or => {
                self.infer_expr_as(left, Type::BOOL)?;
                return self.infer_expr_as(right, Type::BOOL).map(|()| InferredType::of(Type::BOOL));
            }
            _ => {}
        }
        if matches!(op, O::Question | O::QuestionAnd | O::QuestionPipe | O::HashMinus | O::AtAt | O::AtQuestion) {
            self.parameters.infer(left, Type::JSONB);
        }
        let (first, second) = (self.expr(left)?, self.expr(right)?);
        // A quotient keeps the zeros at its end, because PostgreSQL pads it too.
        let is_padded = (first.is_padded || second.is_padded) && *op != O::Divide;
        let (first, second) = (first.ty, second.ty);
        let known = if first == UNTYPED { second } else { first };
        let is_json = |ty: Type| matches!(ty, Type::JSON | Type::JSONB);
        // The type that an untyped operand takes.
        let untyped = match op {
            O::Minus if first == Type::JSONB => Type::TEXT,
            O::PGBitwiseShiftLeft | O::PGBitwiseShiftRight | O::Custom(_) if known == Type::INET => known,
            O::Plus | O::Minus | O::Multiply | O::Divide | O::Modulo => arithmetic_operand(op, known),
            O::BitwiseAnd | O::BitwiseOr | O::PGBitwiseXor | O::AtArrow | O::ArrowAt | O::PGOverlap => known,
            O::PGBitwiseShiftLeft | O::PGBitwiseShiftRight => Type::INT4,
            O::PGExp if known == Type::NUMERIC => known,
            O::PGExp => Type::FLOAT8,
            O::StringConcat if known.is_array() || matches!(known, Type::BYTEA | Type::JSONB) => known,
            O::StringConcat if is_bit_string(known) => Type::VARBIT,
            O::HashArrow | O::HashLongArrow | O::HashMinus | O::QuestionAnd | O::QuestionPipe => Type::TEXT_ARRAY,
            O::AtAt | O::AtQuestion => Type::JSONPATH,
            _ => Type::TEXT,
        };
        let [first, second] = [first, second].map(|ty| if ty == UNTYPED { untyped } else { ty });
        for operand in [left, right] {
            self.parameters.infer(operand, untyped);
            if is_number(first) && is_number(second) {
                self.parameters.cast_bigint_parameter(operand);
            }
        }
        if *op == O::StringConcat && placeholder(right).is_some() {
            // Two NULLs without a type cannot be concatenated.
            self.parameters.convert(left, &[Type::TEXT, Type::VARCHAR], Type::TEXT);
        }
        if *op == O::StringConcat && [first, second].contains(&Type::JSONB) {
            // Without its type, a string would be read as JSON.
            for operand in [left, right] {
                self.parameters.convert(operand, &[Type::TEXT, Type::VARCHAR], Type::TEXT);
            }
        }
        let ty = match op {
            O::Minus | O::HashMinus if first == Type::JSONB => first,
            O::Plus | O::Minus | O::Multiply | O::Divide | O::Modulo => arithmetic_result(first, second),
            O::BitwiseAnd | O::BitwiseOr | O::PGBitwiseXor => common_type(first, second),
            O::PGBitwiseShiftLeft | O::PGBitwiseShiftRight if first == Type::INET => Type::BOOL,
            O::PGBitwiseShiftLeft | O::PGBitwiseShiftRight => first,
            O::PGExp if is_float(first) || is_float(second) => Type::FLOAT8,
            O::StringConcat if first.is_array() || second.is_array() => {
                common_type(array_type(first), array_type(second))
            }
            O::StringConcat if first == second && matches!(first, Type::BYTEA | Type::JSONB) => first,
            O::StringConcat if is_bit_string(first) && is_bit_string(second) => Type::VARBIT,
            O::StringConcat if is_known(first) && is_known(second) => Type::TEXT,
            O::Arrow | O::HashArrow if is_json(first) => first,
            O::LongArrow | O::HashLongArrow => Type::TEXT,
            O::AtArrow | O::ArrowAt | O::PGOverlap | O::Question | O::QuestionAnd | O::QuestionPipe => Type::BOOL,
            O::AtAt | O::AtQuestion => Type::BOOL,
            O::PGRegexMatch | O::PGRegexIMatch | O::PGRegexNotMatch | O::PGRegexNotIMatch => Type::BOOL,
            _ => NOT_INFERRED,
        };
        Ok(InferredType { is_padded, ..InferredType::of(ty) })
    }

    fn subscripts(&mut self, root: &Expr, chain: &[AccessExpr]) -> Result<Type> {
        let array = self.expr(root)?.ty;
        self.reads_fields |= array.element().is_none();
        let mut ty = element_type(array);
        for access in chain {
            match access {
                AccessExpr::Subscript(Subscript::Index { index }) if array.element().is_none() => {
                    _ = self.expr(index)?
                }
                AccessExpr::Subscript(Subscript::Index { index }) => self.infer_expr_as(index, Type::INT4)?,
                AccessExpr::Subscript(Subscript::Slice { lower_bound, upper_bound, .. }) => {
                    lower_bound
                        .iter()
                        .chain(upper_bound)
                        .try_for_each(|bound| self.infer_expr_as(bound, Type::INT4))?;
                    ty = array_type(ty);
                }
                AccessExpr::Dot(_) => ty = NOT_INFERRED,
            }
        }
        Ok(ty)
    }
}

fn is_bit_string(ty: Type) -> bool {
    matches!(ty, Type::BIT | Type::VARBIT)
}

fn is_text(ty: Type) -> bool {
    is_known(ty) && ty.is_string() || matches!(ty, Type::JSON | Type::JSONB)
}

/// Visits the outermost expressions and queries within an expression.
struct Children<'i, 'a> {
    inference: &'i mut Inference<'a>,
    depth: usize,
}

impl ReadingVisitor for Children<'_, '_> {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        self.depth += 1;
        if self.depth == 2 { self.inference.expr(expr).map(drop) } else { Ok(()) }
    }

    fn leave_expr(&mut self, _: &Expr) -> Result<()> {
        self.depth -= 1;
        Ok(())
    }

    fn enter_query(&mut self, query: &Query) -> Result<()> {
        self.depth += 1;
        if self.depth == 2 { self.inference.query(query, &[]).map(drop) } else { Ok(()) }
    }

    fn leave_query(&mut self, _: &Query) -> Result<()> {
        self.depth -= 1;
        Ok(())
    }
}
