//! Compiles a row trigger to steps that have no effect but on NEW, and runs them without the interpreter.
//!
//! Most triggers only compute a column or test a row:
//!
//! ```text
//! IF NEW.price < 0 THEN RAISE 'negative price'; END IF;    If([price < 0] -> [Decline], otherwise [])
//! NEW.updated_at := now();                                 Assign(updated_at, now())
//! RETURN NEW;                                              Return
//! ```
//!
//! Such steps can be repeated, so they need no lock on the row. Any other statement, and any error, *declines*: the
//! write then starts again with the interpreter. Both evaluate the same typed trees.

use super::compiled::{Bound, CompiledBody};
use super::formula::Formula;
use super::operands::{as_scalar, input_value};
use super::triggers::{parse_condition, row_variable, trigger_variables};
use super::typed_tree::{Generator, TypedTree, has_postgres_meaning};
use super::values::{as_column, convert, needs_no_conversion};
use super::{Procedure, parse};
use crate::body::datum::{Datum, RowType, Scalar};
use crate::body::names::TRIGGER_VARIABLES;
use crate::body::{self, Action, Expression, Target};
use crate::dml::coerce_to_column;
use crate::expand::variables::{Computation, Environment, Expected, Input};
use crate::parse::body::anonymous_routine;
use crate::trigger_call::TriggerCall;
use light::planner::unsupported;
use model::routine::{Language, Routine};
use model::rules::SqlRules;
use model::trigger::{TriggerEvent, TriggerTiming};
use model::{Error, Result, Table, Value, budget};
use postgres::dialect::Dialect;
use postgres::values::Style;
use scalar::evaluate::{Host, Inputs};
use scalar::{Expr, Operation};
use sql_cluster::{RowVersions, Schema};
use sqlparser::ast;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Steps and trees are evaluated recursively, on the small stack of a fiber.
const DEPTH_MAX: usize = 16;
/// The work of a node, in the units of `budget::with_work_limit`.
const NODE_WORK: usize = 64;

/// A row trigger of one event.
#[derive(Debug)]
pub(crate) struct PureTrigger {
    condition: Option<PureBody>,
    function: PureBody,
    /// The columns of the table whose values it needs, and those of them that it may assign.
    pub read: BTreeSet<usize>,
    pub assigned: BTreeSet<usize>,
    /// An estimate of its memory.
    pub size_bytes: usize,
}

#[derive(Debug)]
struct PureBody {
    steps: Vec<Step>,
    /// The variables at its start.
    variables: Vec<Datum>,
    /// The position of NEW, which OLD follows.
    new_row: usize,
    row_type: RowType,
    dialect: Option<Dialect>,
}

#[derive(Debug)]
enum Step {
    /// Assigns a field of NEW, which is this column of the table.
    Assign {
        field: usize,
        column: usize,
        value: Operand,
    },
    If {
        branches: Vec<(Operand, Vec<Step>)>,
        otherwise: Vec<Step>,
    },
    /// Lets the change of the row go on. In a condition, it tells whether the function is called.
    Return(bool),
    Decline,
}

#[derive(Debug)]
enum Operand {
    Variable(usize),
    Tree { bound: Arc<Bound<Computation<Formula>>>, tree: Arc<TypedTree>, work: usize },
}

/// The state of the session and the instance that expressions read.
#[derive(Clone, Copy)]
pub(crate) struct TriggerInputs<'a> {
    pub style: Style,
    pub random: &'a dyn Fn() -> Result<[u8; 16]>,
}

impl PureTrigger {
    /// Returns None if the interpreter is needed for every row. `call` has no rows.
    pub fn compile(call: &TriggerCall<'_>, schema: &dyn Schema) -> Option<Self> {
        let trigger = call.trigger;
        let is_plain = |it: &Arc<Routine>| it.language == Language::Plpgsql && it.settings.is_empty();
        let routine = schema.routine(&trigger.function).filter(is_plain)?;
        let mut usage = Usage::default();
        let procedure = procedure_of(parse(&routine, schema).ok()?, routine, call, schema)?;
        let function = Compiler::new(&procedure, call, schema, &mut usage)?.function()?;
        let condition = match &trigger.condition {
            None if !may_return(&function.steps) => return None,
            None => None,
            Some(text) => {
                let routine = Arc::new(Routine { rules: trigger.rules, ..anonymous_routine(text, Language::Plpgsql) });
                let procedure = procedure_of(parse_condition(&routine, trigger, schema).ok()?, routine, call, schema)?;
                Some(Compiler::new(&procedure, call, schema, &mut usage)?.condition()?)
            }
        };
        let Usage { read, assigned, node_count } = usage;
        let size_bytes = 2 * node_count * size_of::<Expr>();
        Some(Self { condition, function, read, assigned, size_bytes })
    }

    /// Fires the trigger for each row. Only the columns in `read` need their values.
    ///
    /// Errors: any means that the interpreter must run the trigger, and report the error if it has one too.
    pub fn fire(&self, table: &Table, rows: &mut [RowVersions], inputs: TriggerInputs<'_>) -> Result<()> {
        let mut condition = self.condition.as_ref().map(|body| Frame::new(body, table, inputs));
        let mut function = Frame::new(&self.function, table, inputs);
        for row in rows {
            if condition.as_mut().map_or(Ok(true), |condition| condition.run(row))? {
                function.run(row)?;
            }
        }
        Ok(())
    }
}

fn procedure_of(
    body: body::Body,
    routine: Arc<Routine>,
    call: &TriggerCall<'_>,
    schema: &dyn Schema,
) -> Option<Procedure> {
    Some(Procedure::interpreted(routine, CompiledBody::for_table(body, call.table, schema).ok()?))
}

fn may_return(steps: &[Step]) -> bool {
    steps.iter().any(|step| match step {
        Step::If { branches, otherwise } => may_return(otherwise) || branches.iter().any(|(_, it)| may_return(it)),
        other => matches!(other, Step::Return(_)),
    })
}

/// Whether no path through the steps reaches their end.
fn always_ends(steps: &[Step]) -> bool {
    match steps.last() {
        Some(Step::Return(_) | Step::Decline) => true,
        Some(Step::If { branches, otherwise }) => {
            always_ends(otherwise) && branches.iter().all(|(_, steps)| always_ends(steps))
        }
        Some(Step::Assign { .. }) | None => false,
    }
}

fn depth_of(tree: &Expr) -> usize {
    1 + tree.operands.iter().map(depth_of).max().unwrap_or(0)
}

/// The parts of a row and the memory that the steps use.
#[derive(Default)]
struct Usage {
    read: BTreeSet<usize>,
    assigned: BTreeSet<usize>,
    node_count: usize,
}

struct Compiler<'c> {
    compiled: &'c CompiledBody,
    call: &'c TriggerCall<'c>,
    schema: &'c dyn Schema,
    is_postgres: bool,
    usage: &'c mut Usage,
    /// The body without its steps.
    result: PureBody,
}

impl<'c> Compiler<'c> {
    fn new(
        procedure: &'c Procedure,
        call: &'c TriggerCall<'c>,
        schema: &'c dyn Schema,
        usage: &'c mut Usage,
    ) -> Option<Self> {
        let (compiled, rules) = (&procedure.compiled, procedure.rules_for(schema));
        let (new_row, (_, row_type)) = (compiled.body.new_row?, compiled.table.clone()?);
        let mut variables: Vec<Datum> = compiled.types.iter().map(|ty| ty.null()).collect();
        variables[new_row..=new_row + 1].fill(row_variable(None, &row_type));
        let result = PureBody { steps: Vec::new(), variables, new_row, row_type, dialect: schema.dialect() };
        let is_postgres = has_postgres_meaning(rules, &procedure.routine);
        let has_trees = rules.recorded.is_some_and(SqlRules::has_format_17);
        has_trees.then_some(Self { compiled, call, schema, is_postgres, usage, result })
    }

    fn function(mut self) -> Option<PureBody> {
        let (block, first) = (&self.compiled.body.block, self.result.new_row + 2);
        for (at, value) in trigger_variables(self.call, self.schema).into_iter().enumerate() {
            *self.result.variables.get_mut(first + at)? = Datum::Scalar(value);
        }
        let mut steps = self.block(block, 0);
        if !always_ends(&steps) {
            steps.push(Step::Decline);
        }
        Some(PureBody { steps, ..self.result })
    }

    fn condition(mut self) -> Option<PureBody> {
        let Action::Return(Some(condition)) = &self.compiled.body.block.steps.first()?.action else { return None };
        let branches = vec![(self.operand(condition)?, vec![Step::Return(true)])];
        Some(PureBody { steps: vec![Step::If { branches, otherwise: vec![Step::Return(false)] }], ..self.result })
    }

    fn block(&mut self, block: &body::Block, depth: usize) -> Vec<Step> {
        let is_plain = block.variables.is_empty() && block.handlers.is_none();
        if is_plain { self.steps(&block.steps, depth) } else { vec![Step::Decline] }
    }

    fn steps(&mut self, written: &[body::Step], depth: usize) -> Vec<Step> {
        let mut steps = Vec::new();
        for step in written {
            match &step.action {
                Action::Block(block) if depth < DEPTH_MAX => steps.extend(self.block(block, depth + 1)),
                action => steps.push(self.step(action, depth).unwrap_or(Step::Decline)),
            }
            if always_ends(&steps) {
                break;
            }
        }
        steps
    }

    fn step(&mut self, action: &Action, depth: usize) -> Option<Step> {
        match action {
            Action::Assign { to, subscripts, value } if subscripts.is_empty() => self.assignment(to, value),
            Action::If { branches, otherwise } if depth < DEPTH_MAX => {
                let branches =
                    branches.iter().map(|(it, steps)| Some((self.operand(it)?, self.steps(steps, depth + 1))));
                let branches = branches.collect::<Option<_>>()?;
                let otherwise = otherwise.as_ref().map_or_else(|| vec![Step::Decline], |it| self.steps(it, depth + 1));
                Some(Step::If { branches, otherwise })
            }
            Action::Return(Some(value)) => self.keeps_change(value).then_some(Step::Return(true)),
            _ => None,
        }
    }

    fn assignment(&mut self, to: &Target, value: &Expression) -> Option<Step> {
        let (TriggerCall { table, trigger, event, .. }, fields) = (self.call, &self.result.row_type);
        let has_new_row = trigger.timing == TriggerTiming::Before && *event != TriggerEvent::Delete;
        let name = to.field.as_ref().filter(|_| has_new_row && to.variable == self.result.new_row)?;
        // The check of a domain has its own limit on work, which is far higher.
        let field = fields.iter().position(|field| field.name == *name && field.ty.domain.is_none())?;
        let column = self.stored_column(field)?;
        if *event == TriggerEvent::Update && table.primary_key.contains(&column) {
            return None;
        }
        let value = self.operand(value)?;
        self.usage.read.insert(column);
        self.usage.assigned.insert(column);
        Some(Step::Assign { field, column, value })
    }

    /// Whether RETURN of this value neither skips the row nor replaces it. A row is locked before it is skipped.
    fn keeps_change(&self, value: &Expression) -> bool {
        let returned = self.bind(value, Expected::Record).and_then(|bound| match bound.tree {
            Computation::Variable(variable) => variable.checked_sub(self.result.new_row),
            _ => None,
        });
        let is_null = matches!(&*value.tree, ast::Expr::Value(it) if it.value == ast::Value::Null);
        match (self.call.trigger.timing, self.call.event) {
            (TriggerTiming::After, _) => is_null || matches!(returned, Some(0 | 1)),
            (TriggerTiming::Before, TriggerEvent::Delete) => returned == Some(1),
            (TriggerTiming::Before, _) => returned == Some(0),
        }
    }

    fn environment(&self) -> Environment<'_> {
        let (body, variables) = (&self.compiled.body, &self.result.variables);
        Environment { body, schema: self.schema, variables, transition_tables: None }
    }

    fn bind(&self, expression: &Expression, expected: Expected) -> Option<Arc<Bound<Computation<Formula>>>> {
        self.compiled.expression(expression, expected, self.environment()).ok()
    }

    fn operand(&mut self, expression: &Expression) -> Option<Operand> {
        let bound = self.bind(expression, Expected::Any)?;
        let formula = match &bound.tree {
            Computation::Variable(at) => return self.is_trigger_variable(*at).then_some(Operand::Variable(*at)),
            Computation::Scalar(formula) => formula,
            _ => return None,
        };
        let Dialect { time_zone, date_order, .. } = self.result.dialect.unwrap_or_default();
        let style = Style { time_zone, date_order, ..Style::default() };
        let tree = formula.tree(&bound.reads.inputs, style, self.is_postgres, self.environment())?;
        if !tree.needs.is_empty() || depth_of(&tree.expr) > DEPTH_MAX {
            return None;
        }
        for input in bound.reads.inputs.iter().flat_map(Input::sources) {
            let fields = match *input {
                Input::Field { position, .. } => position..position + 1,
                Input::Record(..) => 0..self.result.row_type.len(),
                Input::Variable(at) if self.is_trigger_variable(at) => continue,
                Input::Integer(_) | Input::Empty(_) => continue,
                _ => return None,
            };
            for field in fields {
                let column = self.stored_column(field)?;
                self.usage.read.insert(column);
            }
        }
        let node_count = tree.expr.nodes().count();
        self.usage.node_count += node_count;
        Some(Operand::Tree { bound: Arc::clone(&bound), tree, work: node_count * NODE_WORK })
    }

    /// The others, such as CURRENT_USER, differ between the calls that share a plan.
    fn is_trigger_variable(&self, variable: usize) -> bool {
        variable.checked_sub(self.result.new_row + 2).is_some_and(|at| at < TRIGGER_VARIABLES.len())
    }

    /// The column of a field; None if it is generated, because the new row does not have its value yet.
    fn stored_column(&self, field: usize) -> Option<usize> {
        let table = self.call.table;
        table.visible_positions().nth(field).filter(|at| table.columns[*at].expression.is_none())
    }
}

/// The variables of a body while it runs for the rows of a statement.
struct Frame<'a> {
    body: &'a PureBody,
    table: &'a Table,
    inputs: TriggerInputs<'a>,
    variables: Vec<Datum>,
}

fn declined() -> Error {
    unsupported("a trigger does more than compute its row")
}

impl<'a> Frame<'a> {
    fn new(body: &'a PureBody, table: &'a Table, mut inputs: TriggerInputs<'a>) -> Self {
        let Dialect { time_zone, date_order, .. } = body.dialect.unwrap_or_default();
        inputs.style = Style { time_zone, date_order, ..inputs.style };
        Self { body, table, inputs, variables: body.variables.clone() }
    }

    /// Returns the value of `Step::Return`.
    fn run(&mut self, row: &mut RowVersions) -> Result<bool> {
        let PureBody { steps, new_row, row_type, .. } = self.body;
        for (variable, version) in [(*new_row, &row.new), (new_row + 1, &row.old)] {
            let visible = |whole: &Vec<Value>| self.table.visible_positions().map(|at| whole[at].clone()).collect();
            self.variables[variable] = row_variable(version.as_ref().map(visible), row_type);
        }
        budget::charge(row_type.len() * NODE_WORK)?;
        self.steps(steps, row)?.ok_or_else(declined)
    }

    fn steps(&mut self, steps: &[Step], row: &mut RowVersions) -> Result<Option<bool>> {
        for step in steps {
            match step {
                Step::Assign { field, column, value } => self.assign(*field, *column, self.value(value)?, row)?,
                Step::If { branches, otherwise } => {
                    if let Some(result) = self.steps(self.choose(branches, otherwise)?, row)? {
                        return Ok(Some(result));
                    }
                }
                Step::Return(result) => return Ok(Some(*result)),
                Step::Decline => return Err(declined()),
            }
        }
        Ok(None)
    }

    fn choose<'s>(&self, branches: &'s [(Operand, Vec<Step>)], otherwise: &'s [Step]) -> Result<&'s [Step]> {
        for (condition, steps) in branches {
            match self.value(condition)?.value {
                Value::Boolean(true) => return Ok(steps),
                Value::Boolean(false) | Value::Null => {}
                _ => return Err(declined()),
            }
        }
        Ok(otherwise)
    }

    fn assign(&mut self, field: usize, column: usize, mut source: Scalar, row: &mut RowVersions) -> Result<()> {
        let (to, style) = (&self.body.row_type[field].ty, &self.inputs.style);
        if let Some(dialect) = self.body.dialect.filter(|_| postgres::datetime::is_date_or_time(to.ty)) {
            dialect.date_context(style.now_us).prepare_assignment(&mut source.value, to.ty)?;
        }
        let value = if needs_no_conversion(&source, to) { source.value } else { convert(source, to, style)? };
        let (Datum::Record(record), Some(new)) = (&mut self.variables[self.body.new_row], &mut row.new) else {
            return Err(declined());
        };
        new[column] = coerce_to_column(self.table, column, as_column(value.clone(), to.ty)?)?;
        record.values.as_mut().ok_or_else(declined)?[field] = value;
        Ok(())
    }

    fn value(&self, operand: &Operand) -> Result<Scalar> {
        match operand {
            Operand::Variable(at) => self.variables[*at].as_scalar().cloned().ok_or_else(declined),
            Operand::Tree { bound, tree, work } => {
                budget::charge(*work)?;
                let host = TreeHost { frame: self, parameters: &bound.reads.inputs };
                let value = Inputs::of_host(&host, &self.inputs.style).metered().evaluate(&tree.expr)?;
                as_scalar(value.into_owned(), tree.ty)
            }
        }
    }
}

struct TreeHost<'a> {
    frame: &'a Frame<'a>,
    parameters: &'a [Input],
}

impl Host for TreeHost<'_> {
    fn parameter(&self, position: usize) -> Result<Cow<'_, Value>> {
        let input = self.parameters.get(position).ok_or_else(declined)?;
        let value = input_value(input, &self.frame.variables, &self.frame.inputs.style)?;
        budget::charge(light::value::heap_bytes(&value))?;
        Ok(value)
    }

    fn call<'a>(&'a self, node: &'a Expr, _: &Inputs<'a>) -> Result<Value> {
        let Operation::Call(entry) = node.operation else { return Err(declined()) };
        Generator::named(&entry.signature.name).ok_or_else(declined)?.generate(self.frame.inputs.random)
    }
}
