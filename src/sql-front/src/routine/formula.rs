//! The scalar expressions of an interpreted body, and the values of their placeholders.
//!
//! Most get a `TypedTree`, once for each time zone and order of dates. One that does not is compiled to a program, once
//! for each combination of rules and the types of its inputs. With subqueries or users' functions it runs as a query.

use super::compiled::{Variants, new_statement_id};
use super::embedded_json;
use super::operands::input_type;
use super::typed_tree::TypedTree;
use super::values::{narrowed, record_json, record_text};
use crate::body::datum::{Datum, EXACT_NUMERIC, Record, Scalar};
use crate::expand::variables::{Environment, Input, Measure, RecordView};
use crate::plain_numeric::{PADDED_SCALE, PLAIN_NUMERIC};
use crate::program::{AllowedSteps, compile_over_variables, plan_over_variables, variable_of_placeholder};
use crate::statement::Statement;
use light::expr::Operator;
use model::program::Step;
use model::{ColumnType, CompiledExpression, Error, Result, Value};
use postgres::dialect::Dialect;
use postgres::values::Style;
use sql_cluster::expression;
use sql_cluster::expression::Plan;
use sql_cluster::rules::Rules;
use sql_syntax::parts::select;
use sql_syntax::time_zone::defer_instant_literal;
use sql_syntax::types::is_plain_numeric;
use sql_syntax::walk::{self, ReadingVisitor};
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{self, BinaryOperator, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, SelectItem};
use std::sync::{Arc, OnceLock};

/// The functions that read the state of a session or of a statement, which a program does not have.
const SESSION_FUNCTIONS: [&str; 6] =
    ["clock_timestamp", "current_schema", "current_setting", "pg_trigger_depth", "statement_timestamp", "version"];

/// The values of `$1`, `$2`, ... and their types.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inputs {
    pub values: Vec<Value>,
    pub types: Vec<ColumnType>,
}

impl Inputs {
    pub fn read<'i>(inputs: impl IntoIterator<Item = &'i Input>, variables: &[Datum], style: &Style) -> Result<Self> {
        Self::collect(inputs.into_iter().map(|input| read_input(input, variables, style)))
    }

    /// Like `read`, for the binder, which takes a NUMERIC with all its digits.
    pub fn read_exact<'i>(
        inputs: impl IntoIterator<Item = &'i Input>,
        variables: &[Datum],
        style: &Style,
    ) -> Result<Self> {
        Self::collect(inputs.into_iter().map(|input| {
            let scalar = read_exact_input(input, variables, style)?;
            // Only the elements of an array can be padded.
            let has_own_scale = scalar.ty == PLAIN_NUMERIC && !matches!(input, Input::Element { .. });
            Ok(if has_own_scale { Scalar { ty: EXACT_NUMERIC, ..scalar } } else { scalar })
        }))
    }

    fn collect(inputs: impl Iterator<Item = Result<Scalar>>) -> Result<Self> {
        let mut read = Self::default();
        for input in inputs {
            let Scalar { value, ty } = input?;
            read.values.push(value);
            read.types.push(ty);
        }
        Ok(read)
    }

    /// Adds an input, and returns its placeholder.
    pub fn add(&mut self, Scalar { value, ty }: Scalar) -> Expr {
        self.values.push(value);
        self.types.push(ty);
        Expr::Value(ast::Value::Placeholder(format!("${}", self.values.len())).into())
    }

    /// Rounds long fractions, so that a product of them fits a decimal. Returns None if there are none.
    pub fn with_shorter_fractions(&self) -> Option<Self> {
        let is_long = |value: &Value| matches!(value, Value::Decimal(number) if number.scale > PADDED_SCALE);
        let mut rounded = self.values.iter().any(is_long).then(|| self.clone())?;
        for (value, ty) in rounded.values.iter_mut().zip(&mut rounded.types) {
            if let Value::Decimal(number) = *value
                && number.scale > PADDED_SCALE
            {
                let shorter = Scalar::new(Value::Decimal(number.rescaled(PADDED_SCALE)?), *ty);
                (*value, *ty) = (shorter.value, shorter.ty);
            }
        }
        Some(rounded)
    }
}

fn missing_variable() -> Error {
    Error::internal("a body reads a variable that does not exist")
}

/// The value of a scalar variable or of a field, and its type.
#[inline]
pub(crate) fn stored_value<'v>(input: &Input, variables: &'v [Datum]) -> Result<(&'v Value, ColumnType)> {
    static NULL: Value = Value::Null;
    let found = match *input {
        Input::Variable(variable) => variables.get(variable).and_then(Datum::as_scalar).map(|it| (&it.value, it.ty)),
        Input::Field { record, position } => variables.get(record).and_then(Datum::as_record).map(|record| {
            let value = record.values.as_ref().and_then(|values| values.get(position)).unwrap_or(&NULL);
            (value, record.fields().get(position).map_or(ColumnType::Text, |field| field.ty.ty))
        }),
        _ => None,
    };
    found.ok_or_else(missing_variable)
}

pub(crate) fn read_input(input: &Input, variables: &[Datum], style: &Style) -> Result<Scalar> {
    narrowed(read_exact_input(input, variables, style)?)
}

pub(crate) fn read_exact_input(input: &Input, variables: &[Datum], style: &Style) -> Result<Scalar> {
    let integer = |input: &Input| -> Result<Option<i64>> {
        Ok(if let Value::Integer(number) = read_input(input, variables, style)?.value { Some(number) } else { None })
    };
    let bigint =
        |number: Option<i64>| Scalar { value: number.map_or(Value::Null, Value::Integer), ty: ColumnType::BigInt };
    Ok(match input {
        Input::Variable(_) | Input::Field { .. } => {
            let (value, ty) = stored_value(input, variables)?;
            Scalar::new(value.clone(), ty)
        }
        Input::Element { array, subscript } => {
            let (array, ty) = stored_value(array, variables)?;
            let position = integer(subscript)?.and_then(|at| usize::try_from(at).ok()?.checked_sub(1));
            let items: &[Value] = if let Value::Array(items) = array { items } else { &[] };
            let item = position.and_then(|at| items.get(at)).filter(|item| !matches!(item, Value::Array(_)));
            Scalar::new(item.cloned().unwrap_or(Value::Null), ty.scalar())
        }
        Input::Length { array, measure } => bigint(measured(stored_value(array, variables)?.0, *measure)),
        Input::Integer(number) => bigint(Some(*number)),
        Input::Arithmetic(left, operator, right) => {
            bigint(integer(left)?.zip(integer(right)?).and_then(|(left, right)| match operator {
                Operator::Add => left.checked_add(right),
                Operator::Subtract => left.checked_sub(right),
                Operator::Multiply => left.checked_mul(right),
                Operator::Divide => left.checked_div(right),
                Operator::Remainder => left.checked_rem(right),
            }))
        }
        Input::ArrayOf(element) => {
            let Scalar { value, ty } = read_input(element, variables, style)?;
            Scalar::new(Value::Array(vec![value]), ty.array())
        }
        Input::Empty(ty @ ColumnType::Array(_)) => Scalar::new(Value::Array(Vec::new()), *ty),
        Input::Empty(ty @ ColumnType::Varbinary) => Scalar::new(Value::Bytes(Vec::new()), *ty),
        Input::Empty(ty) => Scalar::new(Value::Text(String::new()), *ty),
        Input::Record(variable, view) => {
            view_of(variables.get(*variable).and_then(Datum::as_record).ok_or_else(missing_variable)?, *view, style)?
        }
    })
}

fn measured(array: &Value, measure: Measure) -> Option<i64> {
    let Value::Array(items) = array else { return None };
    let length = items.len() as i64;
    match measure {
        // A field of a query's row may have several dimensions.
        Measure::Cardinality => Some(length * items.first().and_then(|first| measured(first, measure)).unwrap_or(1)),
        Measure::Lower => (length > 0).then_some(1),
        Measure::Upper => (length > 0).then_some(length),
    }
}

fn view_of(record: &Record, view: RecordView, style: &Style) -> Result<Scalar> {
    let written = |text: Option<String>, ty| Scalar { value: text.map_or(Value::Null, Value::Text), ty };
    let truth = |holds| Scalar::literal(Value::Boolean(holds));
    let mut values = record.values.iter().flatten();
    Ok(match view {
        RecordView::Text => written(record_text(record, style)?, ColumnType::Text),
        RecordView::Argument => {
            let exact = Style { time_zone: style.time_zone, ..Style::default() };
            written(record_text(record, &exact)?, ColumnType::Text)
        }
        RecordView::Json => written(record_json(record, style)?, ColumnType::Json),
        RecordView::IsAbsent => truth(record.values.is_none()),
        RecordView::IsNull => truth(values.all(Value::is_null)),
        RecordView::IsNotNull => truth(record.values.is_some() && !values.any(Value::is_null)),
    })
}

/// A scalar expression over placeholders.
#[derive(Debug)]
pub(crate) struct Formula {
    expr: Expr,
    extended_input: Option<usize>,
    trees: Variants<TreeVariant>,
    programs: Variants<Program>,
    /// Its `query`, with an id like `Bound::id`.
    cached_query: OnceLock<Box<(Statement, u64)>>,
}

/// The settings with which the literals of a tree were read.
#[derive(Debug)]
struct TreeVariant {
    dialect: Dialect,
    is_postgres: bool,
    tree: Option<Arc<TypedTree>>,
}

/// A formula as it is compiled for these rules and types of its inputs.
#[derive(Debug)]
pub(crate) struct Program {
    pub rules: Rules,
    pub inputs: Vec<ColumnType>,
    /// None if the formula must run as a query.
    pub steps: Option<CompiledExpression>,
    /// The type of the result; None if that follows from its value.
    pub ty: Option<ColumnType>,
    /// The same as `steps`, if that needs neither a kernel nor a conversion of its operands.
    pub native: Option<Native>,
}

/// An expression of the light executor. Its frame has NULL, and then these inputs.
#[derive(Debug)]
pub(crate) struct Native {
    pub expr: light::Expr,
    pub inputs: Vec<usize>,
}

impl Native {
    fn of(steps: &[Step], rules: Rules) -> Option<Self> {
        let [Step::Constant(Value::Null), operands @ .., Step::Sql(sql)] = steps else { return None };
        let planned = expression::plan(sql.text(), sql.inputs(), rules).ok()?;
        let Plan::Light(lowered) = planned.plan() else { return None };
        let is_converted = |ty: ColumnType| matches!(ty, ColumnType::Uuid | ColumnType::Char { .. });
        let is_native = sql.rules() == rules.recorded
            && !sql.uses_jsonb()
            && !sql.inputs().iter().copied().chain(planned.result_type()).any(is_converted)
            && !lowered.contains(&|part| matches!(part, light::Expr::Call(..)));
        let inputs = operands.iter().map(|step| if let Step::Column(at) = step { Some(*at) } else { None });
        let inputs = inputs.collect::<Option<_>>().filter(|_| is_native)?;
        Some(Self { expr: lowered.clone(), inputs })
    }
}

impl Program {
    pub fn is_random(&self) -> bool {
        self.steps.iter().flat_map(|it| &it.steps).any(|it| matches!(it, Step::Random | Step::NewUuid))
    }

    /// Gives a value of the program its type.
    pub fn result(&self, value: Value) -> Scalar {
        match self.ty {
            Some(ty) => Scalar::new(value, ty),
            None => Scalar::literal(value),
        }
    }
}

/// The body that a formula is part of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyKind {
    /// See `body::basic`. It gives the results of its script, whether or not it runs as one.
    Basic,
    General,
}

impl Formula {
    pub fn new(expr: Expr) -> Self {
        let extended_input =
            extended_operand(&expr).and_then(variable_of_placeholder).filter(|input| count_reads(&expr, *input) == 1);
        Self {
            expr,
            extended_input,
            trees: Variants::default(),
            programs: Variants::default(),
            cached_query: OnceLock::new(),
        }
    }

    /// The position of the input that the formula appends to, if it reads it in no other place.
    pub fn extended_input(&self) -> Option<usize> {
        self.extended_input
    }

    pub fn expr(&self) -> &Expr {
        &self.expr
    }

    pub fn cached_query(&self) -> &(Statement, u64) {
        self.cached_query.get_or_init(|| Box::new((self.query(), new_statement_id())))
    }

    /// `SELECT expression`
    pub fn query(&self) -> Statement {
        Statement::Query(Box::new(select(vec![SelectItem::UnnamedExpr(self.expr.clone())], Vec::new(), None)))
    }

    /// See `TypedTree::bind`. The tree has no constant that depends on the current time.
    pub fn tree(
        &self,
        inputs: &[Input],
        Style { time_zone, date_order, .. }: Style,
        is_postgres: bool,
        environment: Environment<'_>,
    ) -> Option<Arc<TypedTree>> {
        let dialect = Dialect { time_zone, date_order, ..Dialect::default() };
        let bind = || {
            let style = Style { time_zone, date_order, ..Style::default() };
            let mut needs = SessionNeeds::default();
            walk::read(&self.expr, &mut needs).ok().filter(|()| is_postgres || !needs.has_client_types)?;
            let types = inputs.iter().map(|input| input_type(input, environment.variables).ok());
            TypedTree::bind(&self.expr, types.collect::<Option<_>>()?, &style, is_postgres, environment.schema)
        };
        let known = self.trees.find(|known| known.dialect == dialect && known.is_postgres == is_postgres);
        known
            .unwrap_or_else(|| self.trees.add(TreeVariant { dialect, is_postgres, tree: bind().map(Arc::new) }))
            .tree
            .clone()
    }

    pub fn program(&self, inputs: &[ColumnType], rules: Rules, kind: BodyKind) -> Arc<Program> {
        self.programs.find(|known| known.rules == rules && known.inputs == inputs).unwrap_or_else(|| {
            let (steps, ty) = self.compile(inputs, rules, kind).unzip();
            let native = steps.as_deref().and_then(|steps| Native::of(steps, rules));
            let steps = steps.map(|steps| CompiledExpression { text: String::new(), steps });
            self.programs.add(Program { rules, inputs: inputs.to_vec(), steps, ty: ty.flatten(), native })
        })
    }

    fn compile(&self, inputs: &[ColumnType], rules: Rules, kind: BodyKind) -> Option<(Vec<Step>, Option<ColumnType>)> {
        let (mut expr, zone) = (self.expr.clone(), rules.dialect.time_zone);
        defer_instant_literal(&mut expr, zone);
        if let Some(Ok(value)) = literal::constant_value(&expr) {
            return Some((vec![Step::Constant(value)], None));
        }
        let is_as_script = kind == BodyKind::Basic && zone.is_utc();
        let mut needs = SessionNeeds::default();
        walk::read(&expr, &mut needs).ok()?;
        if needs.reads_state || !is_as_script && (needs.has_client_types || embedded_json::needs_query(&expr, inputs)) {
            return None;
        }
        plan_over_variables(&expr, inputs, rules).or_else(|| {
            let program = is_as_script.then(|| compile_over_variables(&expr, inputs, AllowedSteps::Sql(rules)))??;
            Some((program.steps, None))
        })
    }
}

/// The first operand of a chain of `||`, `array_append` and `array_cat`.
fn extended_operand(expr: &Expr) -> Option<&Expr> {
    let first = match expr {
        Expr::Nested(inner) => return extended_operand(inner),
        Expr::BinaryOp { left, op: BinaryOperator::StringConcat, .. } => &**left,
        Expr::Function(function) => {
            let ([name], FunctionArguments::List(list)) = (&function.name.0[..], &function.args) else { return None };
            let appends = matches!(fold_case(name.as_ident()?).text.as_str(), "array_append" | "array_cat");
            match list.args.first() {
                Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(first))) if appends => first,
                _ => return None,
            }
        }
        _ => return None,
    };
    Some(extended_operand(first).unwrap_or(first))
}

fn count_reads(expr: &Expr, input: usize) -> usize {
    struct Counter {
        input: usize,
        count: usize,
    }
    impl ReadingVisitor for Counter {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            self.count += usize::from(variable_of_placeholder(expr) == Some(self.input));
            Ok(())
        }
    }
    let mut counter = Counter { input, count: 0 };
    walk::read(expr, &mut counter).map_or(0, |()| counter.count)
}

/// Finds the parts of an expression that a program would evaluate otherwise than a query does.
#[derive(Default)]
struct SessionNeeds {
    reads_state: bool,
    /// Whether a part has another type for a PostgreSQL client: see `sql_engine::rewrite`.
    has_client_types: bool,
    depth: usize,
}

impl ReadingVisitor for SessionNeeds {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        let called = if let Expr::Function(function) = expr { function.name.0.last() } else { None };
        let name = called.and_then(|name| name.as_ident()).map(|name| fold_case(name).text).unwrap_or_default();
        self.reads_state |= SESSION_FUNCTIONS.contains(&name.as_str());
        self.has_client_types |= match expr {
            Expr::Cast { data_type, .. } => is_plain_numeric(data_type),
            // The type of a date's part matters only to the arithmetic around it.
            _ => self.depth > 0 && (name == "date_part" || matches!(expr, Expr::Extract { .. })),
        };
        self.depth += 1;
        Ok(())
    }

    fn leave_expr(&mut self, _: &Expr) -> Result<()> {
        self.depth -= 1;
        Ok(())
    }
}
