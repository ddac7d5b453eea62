//! Recognises the expressions and predicates of a table's indexes in a statement.
//!
//! Two expressions match if they have the same *normal form*, which drops differences of spelling: parentheses, table
//! names, the case of names, and the casts that PostgreSQL adds when it prints an expression. So `LOWER(u.email)`
//! matches `lower((email)::text)`. Equal normal forms must mean equal values; the converse need not hold.

use crate::dialect::PicodataDialect;
use crate::fold_case;
use crate::parts::quoted;
use crate::types::{column_type, dimensions_and_element, user_type_name};
use crate::walk::{self, ReadingVisitor, RewritingVisitor};
use model::index::KeyValue;
use model::{ColumnType, CompiledExpression, Error, Index, Result, Table};
use sqlparser::ast::{self, BinaryOperator as Op, CastKind, Expr, Ident, ObjectName, Query, UnaryOperator};
use sqlparser::parser::Parser;

/// A larger expression matches nothing, which bounds the work for each part of a statement.
const NODES_MAX: usize = 256;

/// An index in normal form.
pub struct IndexPattern<'t> {
    pub index: &'t Index,
    pub keys: Vec<Expr>,
    /// The operands of the predicate's AND.
    pub conditions: Vec<Expr>,
}

impl<'t> IndexPattern<'t> {
    /// The patterns of the indexes that have key columns.
    pub fn all(table: &'t Table) -> impl Iterator<Item = Self> {
        table.indexes.iter().filter(|index| index.has_key_columns()).filter_map(|index| Self::of(table, index))
    }

    fn of(table: &Table, index: &'t Index) -> Option<Self> {
        let parse = |program: &CompiledExpression| {
            let expr = Parser::new(&PicodataDialect).try_with_sql(&program.text).ok()?.parse_expr().ok()?;
            // The text has old names if a column was renamed while the index was being created.
            Normalizer::of(&expr, table, None)?.columns.into_iter().eq(program.columns()).then_some(expr)
        };
        let keys = index.definition.as_ref()?.keys.iter().map(|key| match &key.value {
            KeyValue::Column(at) => Some(Expr::Identifier(quoted(&table.columns[*at].name))),
            KeyValue::Expression(program, _) => normal_form(&parse(program)?, table, None),
        });
        let mut conditions = Vec::new();
        if let Some(predicate) = index.predicate() {
            for condition in conjuncts(&mut parse(predicate)?) {
                conditions.push(normal_form(condition, table, None)?);
            }
        }
        Some(Self { index, keys: keys.collect::<Option<_>>()?, conditions })
    }

    /// Whether the index has every row for which all `facts` are true.
    pub fn covers(&self, facts: &[Expr]) -> bool {
        self.conditions.iter().all(|condition| facts.iter().any(|fact| implies(fact, condition)))
    }
}

/// Whether `goal` is true whenever `fact` is. Both are in normal form.
pub fn implies(fact: &Expr, goal: &Expr) -> bool {
    match (fact, goal) {
        _ if fact == goal => true,
        (Expr::BinaryOp { left, op: Op::Or, right }, _) => implies(left, goal) && implies(right, goal),
        (_, Expr::BinaryOp { left, op: Op::Or, right }) => implies(fact, left) || implies(fact, right),
        (_, Expr::IsNotNull(operand)) => compared_operands(&mut fact.clone()).iter().any(|it| **it == **operand),
        (Expr::BinaryOp { left, op: Op::Eq, right }, Expr::InList { expr, list, negated: false }) => {
            left == expr && list.contains(right)
        }
        (Expr::InList { expr: own, list: some, negated: false }, Expr::InList { expr, list, negated: false }) => {
            own == expr && some.iter().all(|item| list.contains(item))
        }
        _ => false,
    }
}

/// The operands of a condition's AND, without their parentheses.
pub fn conjuncts(condition: &mut Expr) -> Vec<&mut Expr> {
    operands_of(condition, &[Op::And])
}

/// The conditions that AND and OR combine, at any depth.
pub fn leaf_conditions(condition: &mut Expr) -> Vec<&mut Expr> {
    operands_of(condition, &[Op::And, Op::Or])
}

fn operands_of<'c>(condition: &'c mut Expr, operators: &[Op]) -> Vec<&'c mut Expr> {
    let (mut pending, mut found) = (vec![condition], Vec::new());
    while let Some(next) = pending.pop() {
        let is_combination = matches!(next, Expr::BinaryOp { op, .. } if operators.contains(op));
        match (next, is_combination) {
            (Expr::Nested(inner), _) => pending.push(inner),
            (Expr::BinaryOp { left, right, .. }, true) => pending.extend([&mut **right, &mut **left]),
            (other, _) => found.push(other),
        }
    }
    found
}

/// The operands that a comparison restricts. It is not true if one of them is NULL.
pub fn compared_operands(condition: &mut Expr) -> Vec<&mut Expr> {
    let operands: Vec<&mut Expr> = match condition {
        Expr::BinaryOp { left, op: Op::Eq | Op::Lt | Op::LtEq | Op::Gt | Op::GtEq, right } => vec![left, right],
        Expr::InList { expr, negated: false, .. }
        | Expr::Between { expr, negated: false, .. }
        | Expr::Like { expr, negated: false, any: false, .. }
        | Expr::AnyOp { left: expr, compare_op: Op::Eq, .. } => vec![expr],
        _ => Vec::new(),
    };
    // `(1, NULL) < (2, 0)` is true.
    let is_row = |operand: &Expr| match operand {
        Expr::Function(call) => call.name.0.iter().filter_map(|it| it.as_ident()).any(|it| fold_case(it).text == "row"),
        other => matches!(other, Expr::Tuple(_)),
    };
    operands.into_iter().filter(|operand| !is_row(operand)).collect()
}

/// Returns what is known, in normal form, about a row of the table for which a condition is true.
pub fn implied_conditions(condition: &mut Expr, table: &Table, alias: Option<&str>) -> Vec<Expr> {
    let mut facts = Vec::new();
    for conjunct in conjuncts(condition) {
        match normal_form(conjunct, table, alias) {
            Some(fact) => facts.push(fact),
            None => {
                let own = compared_operands(conjunct).into_iter().filter_map(|it| normal_form(it, table, alias));
                facts.extend(own.map(|operand| Expr::IsNotNull(Box::new(operand))));
            }
        }
    }
    facts
}

/// Returns None unless the expression is small and reads only columns of the table. With an `alias`, each column must
/// be qualified by it.
pub fn normal_form(expr: &Expr, table: &Table, alias: Option<&str>) -> Option<Expr> {
    let mut normalizer = Normalizer::of(expr, table, alias)?;
    let mut normal = expr.clone();
    walk::change(&mut normal, &mut normalizer).ok().map(|()| normal)
}

/// Reads an expression first, and then rewrites a copy.
struct Normalizer<'a> {
    table: &'a Table,
    alias: Option<&'a str>,
    node_count: usize,
    /// The positions of the expression's columns, in the order of their first occurrence.
    columns: Vec<usize>,
    concatenates: bool,
}

/// Ends a traversal.
fn no_normal_form() -> Error {
    Error::internal("the expression has no normal form")
}

fn is_unpadded_text(ty: ColumnType) -> bool {
    matches!(ty, ColumnType::Text | ColumnType::Varchar { .. })
}

/// A placeholder counts too, so that `state = $1::VARCHAR` is seen to depend on its value.
fn is_string(expr: &Expr) -> bool {
    let Expr::Value(value) = expr else { return false };
    matches!(value.value, ast::Value::SingleQuotedString(_) | ast::Value::Placeholder(_))
}

impl<'a> Normalizer<'a> {
    fn of(expr: &Expr, table: &'a Table, alias: Option<&'a str>) -> Option<Self> {
        let mut normalizer = Self { table, alias, node_count: 0, columns: Vec::new(), concatenates: false };
        walk::read(expr, &mut normalizer).ok().map(|()| normalizer)
    }

    fn type_of(&self, column: &Ident) -> Option<ColumnType> {
        Some(self.table.columns[self.table.column_position(&fold_case(column).text)?].ty)
    }

    /// Whether a cast of this operand to TEXT, or to an array of it, changes nothing.
    fn is_text_already(&self, operand: &Expr, array_depth: usize) -> bool {
        // Beside a column of another type, a string without a cast would get that type.
        let strings_are_text = || {
            self.columns
                .iter()
                .map(|at| self.table.columns[*at].ty)
                .all(|ty| is_unpadded_text(ty) || ty.is_json() && !self.concatenates)
        };
        match (operand, array_depth) {
            (Expr::Identifier(column), 0) => self.type_of(column).is_some_and(is_unpadded_text),
            (Expr::Array(array), 1) => !array.elem.is_empty() && array.elem.iter().all(is_string),
            (_, 0) => is_string(operand) && strings_are_text(),
            _ => false,
        }
    }

    /// Rewrites `state = 'new'::job_state` as `state = 'new'`: beside a column of an enum, a string gets that type.
    fn drop_casts_of_labels(&self, expr: &mut Expr) {
        let (column, values) = match expr {
            Expr::BinaryOp { left, op: Op::Eq | Op::NotEq | Op::Lt | Op::LtEq | Op::Gt | Op::GtEq, right } => {
                (left, std::slice::from_mut(&mut **right))
            }
            Expr::InList { expr, list, .. } => (expr, &mut list[..]),
            _ => return,
        };
        let Expr::Identifier(column) = &**column else { return };
        let Some(ColumnType::Enum(ty)) = self.type_of(column) else { return };
        for value in values {
            if let Expr::Cast { expr: label, data_type: to @ ast::DataType::Custom(..), .. } = value
                && is_string(label)
                && user_type_name(to).as_ref() == Some(&ty.name)
            {
                *value = (**label).clone();
            }
        }
    }

    fn simplified(&self, expr: &Expr) -> Option<Expr> {
        Some(match expr {
            Expr::Nested(inner) => (**inner).clone(),
            Expr::Identifier(name) => Expr::Identifier(quoted(&fold_case(name).text)),
            Expr::CompoundIdentifier(parts) => Expr::Identifier(quoted(&fold_case(parts.last()?).text)),
            Expr::Cast { expr: operand, data_type, .. } => {
                let (depth, element) = dimensions_and_element(data_type);
                let is_redundant = column_type(element) == Ok(ColumnType::Text) && self.is_text_already(operand, depth);
                is_redundant.then(|| (**operand).clone())?
            }
            Expr::AnyOp { left, compare_op: Op::Eq, right, .. } => match &**right {
                Expr::Array(array) => Expr::InList { expr: left.clone(), list: array.elem.clone(), negated: false },
                _ => return None,
            },
            Expr::BinaryOp { left, op: Op::Eq, right } => match &**right {
                Expr::Value(value) if value.value == ast::Value::Boolean(true) => (**left).clone(),
                Expr::Value(value) if value.value == ast::Value::Boolean(false) => {
                    Expr::UnaryOp { op: UnaryOperator::Not, expr: left.clone() }
                }
                _ => return None,
            },
            _ => return None,
        })
    }
}

impl ReadingVisitor for Normalizer<'_> {
    fn enter_query(&mut self, _: &Query) -> Result<()> {
        Err(no_normal_form())
    }

    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        self.node_count += 1;
        self.concatenates |= matches!(expr, Expr::BinaryOp { op: Op::StringConcat, .. });
        let column = match expr {
            _ if self.node_count > NODES_MAX => None,
            Expr::Identifier(name) => self.alias.is_none().then_some(name),
            Expr::CompoundIdentifier(parts) => match &parts[..] {
                [table, name] if self.alias.is_none_or(|alias| fold_case(table).text == alias) => Some(name),
                _ => None,
            },
            _ => return Ok(()),
        };
        let at = column.and_then(|it| self.table.column_position(&fold_case(it).text)).ok_or_else(no_normal_form)?;
        if !self.columns.contains(&at) {
            self.columns.push(at);
        }
        Ok(())
    }
}

impl RewritingVisitor for Normalizer<'_> {
    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        match (self.simplified(expr), &mut *expr) {
            (Some(simpler), expr) => *expr = simpler,
            (None, Expr::Cast { kind: kind @ CastKind::DoubleColon, .. }) => *kind = CastKind::Cast,
            (None, Expr::Function(function)) => {
                let parts = function.name.0.iter().filter_map(|part| part.as_ident());
                function.name = ObjectName::from(parts.map(|part| quoted(&fold_case(part).text)).collect::<Vec<_>>());
            }
            _ => {}
        }
        self.drop_casts_of_labels(expr);
        Ok(())
    }
}
