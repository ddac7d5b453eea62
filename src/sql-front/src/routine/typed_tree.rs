//! Binds a scalar expression of a body with the crate `binder`, which gives it PostgreSQL's meaning.
//!
//! The placeholders of the expression are the tree's parameters. An expression gets no tree if the binder does not know
//! one of its forms, or rejects it. It then runs as a program or as a query, which accept more and report its errors.

use super::binder_catalog::RoutineCatalog;
use super::integer_tree::IntegerTree;
use super::operands::stored_type;
use crate::expand::binder_functions;
use crate::expand::inlining::may_skip_argument;
use binder::{Binder, TableDescription};
use model::routine::{Returns, Routine};
use model::{ColumnType, PrivilegeTarget, RequiredRights, Result, Rights, Value};
use postgres::values::Style;
use scalar::table::Volatility;
use scalar::{Base, Expr, Operation, Type};
use sql_cluster::Schema;
use sql_cluster::rules::Rules;
use sql_syntax::patterns::POSIX_MARK;
use sqlparser::ast;
use std::sync::Arc;

/// A tree is evaluated again after each call, so its cost is quadratic in their number.
const CALLS_MAX: usize = 64;
/// The work of a node that does not compute on machine words: see `interpreter::cache`.
pub(crate) const FUNCTION_WORK: usize = 32;

/// A built-in function that gives another value in each call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Generator {
    Random,
    Uuid,
    Clock,
}

impl Generator {
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "random" => Some(Self::Random),
            "gen_random_uuid" => Some(Self::Uuid),
            "clock_timestamp" => Some(Self::Clock),
            _ => None,
        }
    }

    pub fn generate(self, random: &dyn Fn() -> Result<[u8; 16]>) -> Result<Value> {
        const FRACTIONS: u128 = 1 << f64::MANTISSA_DIGITS;
        Ok(match self {
            Self::Random => Value::Double((u128::from_be_bytes(random()?) % FRACTIONS) as f64 / FRACTIONS as f64),
            Self::Uuid => Value::Uuid(uuid_of(random()?)),
            Self::Clock => Value::TimestampTz(postgres::session::now_us()),
        })
    }
}

/// Sets the version (4, random) and the variant of a UUID, as RFC 9562 defines them.
pub(crate) fn uuid_of(mut random: [u8; 16]) -> [u8; 16] {
    random[6] = (random[6] & 0x0f) | 0x40;
    random[8] = (random[8] & 0x3f) | 0x80;
    random
}

/// Whether both a routine and its caller, for which it has these rules, come from the PostgreSQL port.
pub(crate) fn has_postgres_meaning(rules: Rules, routine: &Routine) -> bool {
    [rules.recorded, routine.rules].iter().all(|it| it.is_some_and(|it| it.is_postgres))
}

#[derive(Debug)]
pub(crate) struct CalledRoutine {
    /// Its name in the catalog.
    pub name: String,
    /// None if it returns nothing.
    pub result: Option<ColumnType>,
}

#[derive(Debug)]
pub(crate) struct TypedTree {
    pub expr: Expr,
    /// See `operands::stored_type`.
    pub ty: ColumnType,
    /// By their numbers in `Operation::Routine`, with the overloads that were not chosen.
    pub routines: Vec<CalledRoutine>,
    pub needs: Vec<RequiredRights>,
    /// Whether it calls a user's function or a `Generator`.
    pub has_calls: bool,
    /// An estimate of one evaluation, apart from the calls and the sizes of the operands.
    pub work: usize,
    /// The same expression, if it has only integers.
    pub integers: Option<IntegerTree>,
}

impl TypedTree {
    /// See `has_postgres_meaning` for `is_postgres`.
    pub fn bind(
        written: &ast::Expr,
        parameters: Vec<Type>,
        style: &Style,
        is_postgres: bool,
        schema: &dyn Schema,
    ) -> Option<Self> {
        let catalog = RoutineCatalog::new(schema, style);
        let mut written = written.clone();
        if schema.uses_binder() {
            binder_functions::unqualify(&mut written, &|_| true, schema).ok()?;
        }
        let mut expr = Binder::new(&catalog, style, parameters)
            .bind_expression(&written, &TableDescription::default(), None)
            .ok()?;
        if !expr.nodes().all(|node| can_evaluate(node) && (is_postgres || !depends_on_dialect(node))) {
            return None;
        }
        remove_pattern_marks(&mut expr);
        let (routines, mut called) = (catalog.into_routines(), Vec::new());
        collect_routines(&expr, &mut called);
        let called: Vec<&Routine> = called.into_iter().map(|number| &*routines[number]).collect();
        if expr.nodes().any(|node| may_skip_failure(node, &routines, schema)) {
            return None;
        }
        let call_count = expr.nodes().filter(|node| is_call_of_host(node)).count();
        // A STABLE function would see the writes of the earlier call. Only a query hides them.
        let sees_writes = called.iter().skip_while(|it| !it.is_volatile()).any(|it| !it.is_volatile());
        // A pattern that PostgreSQL rejects is read in the other dialect, which must not repeat a call.
        if call_count > CALLS_MAX || sees_writes || call_count > 0 && expr.nodes().any(takes_pattern) {
            return None;
        }
        let need =
            |it: &&Routine| RequiredRights { on: PrivilegeTarget::Routine(it.name.clone()), rights: Rights::EXECUTE };
        let describe = |it: &Arc<Routine>| CalledRoutine {
            name: it.name.clone(),
            result: if let Returns::Value(ty) = it.returns { Some(ty) } else { None },
        };
        Some(Self {
            ty: stored_type(&expr.ty)?,
            needs: called.iter().map(need).collect(),
            routines: routines.iter().map(describe).collect(),
            has_calls: call_count > 0,
            work: expr.nodes().map(work_of).sum(),
            integers: IntegerTree::of(&expr),
            expr,
        })
    }
}

fn is_call_of_host(node: &Expr) -> bool {
    match node.operation {
        Operation::Call(entry) => entry.body.is_none(),
        Operation::Routine(_) => true,
        _ => false,
    }
}

fn can_evaluate(node: &Expr) -> bool {
    match node.operation {
        Operation::Call(entry) if entry.body.is_none() => Generator::named(&entry.signature.name).is_some(),
        // In a query it returns an array, and programs use it as one.
        Operation::Call(entry) if entry.signature.name == "array_dims" => false,
        // The evaluation after a call must take the same branches as the one before it.
        Operation::Call(entry) => entry.volatility < Volatility::Volatile,
        Operation::Any(entry) | Operation::All(entry) => entry.body.is_some(),
        Operation::Routine(_) => node.operands.iter().all(|argument| stored_type(&argument.ty).is_some()),
        _ => true,
    }
}

/// Whether a node passes a computed argument to a function that is inlined, and then may not evaluate it.
fn may_skip_failure(node: &Expr, routines: &[Arc<Routine>], schema: &dyn Schema) -> bool {
    let Operation::Routine(number) = node.operation else { return false };
    let is_computed = |argument: &Expr| !argument.cast_operand().unwrap_or(argument).operands.is_empty();
    let has_effect = |argument: &Expr| is_computed(argument) || is_call_of_host(argument);
    node.operands.iter().any(has_effect) && may_skip_argument(&routines[number], schema)
}

/// Whether the second operand is a regular expression.
fn takes_pattern(node: &Expr) -> bool {
    let (Operation::Call(entry) | Operation::Any(entry) | Operation::All(entry)) = node.operation else { return false };
    let Some(second) = node.operands.get(1) else { return false };
    match entry.signature.name.as_str() {
        "~" | "!~" | "~*" | "!~*" => true,
        "substring" => second.ty.is_same(&Type::TEXT),
        name => name.starts_with("regexp_"),
    }
}

/// Whether a node has another meaning outside the PostgreSQL port.
fn depends_on_dialect(node: &Expr) -> bool {
    let extracts = |name: &str| matches!(name, "extract" | "date_part");
    takes_pattern(node) || matches!(node.operation, Operation::Call(entry) if extracts(&entry.signature.name))
}

/// The parser has marked the dialect of patterns. The mark would be literal text with the flag `q`, and hide a `***=`.
fn remove_pattern_marks(node: &mut Expr) {
    if takes_pattern(node) {
        let pattern = &mut node.operands[1];
        let after_mark = |expr: &Expr| match expr.as_constant() {
            Some(Value::Text(text)) => text.strip_prefix(POSIX_MARK).map(str::to_owned),
            _ => None,
        };
        if let Some(rest) = after_mark(pattern) {
            *pattern = Expr::constant(Value::Text(rest), Type::TEXT);
        } else if let (Operation::Call(entry), [mark, rest]) = (&pattern.operation, &pattern.operands[..])
            && entry.signature.name == "||"
            && after_mark(mark).is_some_and(|text| text.is_empty())
        {
            *pattern = rest.clone();
        }
    }
    node.operands.iter_mut().for_each(remove_pattern_marks);
}

/// Lists the numbers of users' functions in the order of their calls.
fn collect_routines(node: &Expr, numbers: &mut Vec<usize>) {
    node.operands.iter().for_each(|operand| collect_routines(operand, numbers));
    if let Operation::Routine(number) = node.operation {
        numbers.push(number);
    }
}

fn work_of(node: &Expr) -> usize {
    let is_word = |it: &Expr| matches!(it.ty, Type::Base(Base::BOOL | Base::INT2 | Base::INT4 | Base::INT8, _));
    match &node.operands[..] {
        [] => 0,
        operands if is_word(node) && operands.iter().all(is_word) => 1,
        _ => FUNCTION_WORK,
    }
}
