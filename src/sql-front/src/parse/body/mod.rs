//! Parses the body of a routine.
//!
//! PL/pgSQL keywords are parsed here, and the embedded SQL by the statement parser. An unsupported construct is rejected
//! with an error that names it. A LANGUAGE sql body is parsed as a block without declarations.
//!
//! | | |
//! |---|---|
//! | `reader` | moves through the tokens |
//! | `declarations` | variables and their types |
//! | `control`, `loops` | blocks, assignments, conditions, RETURN; all loops |
//! | `cursors`, `errors` | OPEN, FETCH and MOVE; RAISE, handlers and diagnostics |
//! | `search_path` | parses an expression or a statement again, in the search path with which it runs |
//! | `edits` | replaces tokens in the text of a body |
//! | `sql` | expressions, SQL statements, INTO and EXECUTE |

pub(crate) mod bound_names;
mod control;
mod cursors;
mod declarations;
pub(crate) mod edits;
mod errors;
mod loops;
mod reader;
pub(crate) mod search_path;
mod sql;

use crate::body::datum::{ANY_CHAR, plain_type, unconstrained_type};
use crate::body::names::{Names, Scope, TRIGGER_ARGUMENTS, TRIGGER_VARIABLES};
use crate::body::{
    Action, Block, Body, Destination, Place, Source, Step, Variable, VariableConflict, VariableType, WrittenBody,
};
use crate::parse::old_rules::rules_of_body;
use crate::parse::scan::{TextLimits, scan};
use crate::parse::shadowing;
use crate::parse::tokens::current_user::CURRENT_USER;
use crate::parse::type_scope::TypeScope;
use crate::plain_numeric::PLAIN_NUMERIC;
use crate::statement::{DeclaredType, Statement};
use model::routine::{Language, Parameter, Returns, Routine, RoutineKind, SignatureType};
use model::{Code, ColumnType, Error, Result, sqlstate};
use postgres::types::Type;
use sql_cluster::Schema;
use sql_cluster::rules::Rules;
use sql_syntax::stored_value::named_type;
use sqlparser::tokenizer::{Token, TokenWithSpan};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum nesting depth of blocks, loops and conditional statements. It limits the recursion of every traversal.
const DEPTH_MAX: usize = 32;
/// The maximum number of statements in a body.
const STEPS_MAX: usize = 10_000;

/// Parses the body of a routine in SQL or PL/pgSQL.
///
/// Errors: `Syntax` with the position in the body, `InvalidStatement`, `Unsupported`, `LimitExceeded`.
pub(crate) fn parse_body(routine: &Routine, schema: &dyn Schema) -> Result<Body> {
    let (_, label) = schema.split_name(routine.sql_name());
    let types = TypeScope::of_body(routine, schema);
    let shadowed = shadowing::shadowed_in_body(routine, schema);
    match parse_routine(routine, label, &shadowed, types.as_ref()) {
        // Only a scope can check the database in `database.schema.name`.
        Err(error) if types.is_none() && error.sqlstate() == model::sqlstate::INVALID_SCHEMA_NAME => {
            parse_routine(routine, label, &shadowed, Some(&TypeScope::in_path(schema, schema.search_path_in(routine))))
        }
        parsed => parsed,
    }
}

fn parse_routine(
    routine: &Routine,
    label: &str,
    shadowed: &BTreeSet<String>,
    types: Option<&TypeScope<'_>>,
) -> Result<Body> {
    // In LANGUAGE sql, only the inputs have names and numbers.
    let parameters = routine.parameters.iter().filter(|it| it.mode.is_input() || routine.language != Language::Sql);
    let parameters: Vec<&Parameter> = parameters.collect();
    let variable = |it: &&Parameter| match &it.row_type {
        Some(table) => Variable::new(&it.name, VariableType::Row(table.clone())),
        None => Variable::new(&it.name, variable_type(it.ty, it.declared.as_ref(), routine)),
    };
    let mut parser = BodyParser::new(routine, label, shadowed, parameters.iter().map(variable).collect())?;
    parser.types = types;
    parser.hides_implicit_columns = !routine.needs_format_13();
    let block = match routine.language {
        Language::Sql => parser.sql_body()?,
        Language::Plpgsql => {
            parser.outputs.extend((0..parameters.len()).filter(|at| parameters[*at].mode.is_output()));
            parser.plpgsql_body()?
        }
        Language::Lua => return Err(Error::internal("a Lua body was passed to the SQL parser")),
    };
    for variable in &mut parser.variables {
        let (VariableType::Scalar(declared), Some(rules)) = (&mut variable.ty, routine.rules) else { continue };
        if !rules.has_jsonb() {
            declared.ty = declared.ty.with_jsonb_as_json();
        }
        // A scalar variable needs no other type: it has that of its current value.
        if rules.has_wide_numbers() && declared.ty == PLAIN_NUMERIC.array() {
            (declared.ty, declared.spelling) = (ColumnType::NUMERIC.array(), None);
        }
    }
    Ok(parser.finish(block))
}

/// The type of the variable for a parameter, or for a column of RETURNS TABLE.
fn variable_type(ty: ColumnType, declared: Option<&SignatureType>, routine: &Routine) -> VariableType {
    match (declared, Type::of_catalog(declared)) {
        (Some(SignatureType::Domain(name)), _) => VariableType::Named(named_type(name)),
        (_, Some(ty)) if !ty.is_array() => VariableType::OfCatalog(ty),
        _ => VariableType::Scalar(parameter_type(ty, routine)),
    }
}

/// As in PostgreSQL, parameters have no length or scale, except those of a procedure that does not ignore them.
fn parameter_type(ty: ColumnType, routine: &Routine) -> DeclaredType {
    match (ty, routine.kind) {
        (ColumnType::Char { .. }, _) if routine.ignores_modifiers() => plain_type(ANY_CHAR),
        (ColumnType::Char { .. }, RoutineKind::Function) => plain_type(ColumnType::Text),
        (ColumnType::Array(_), _) if routine.ignores_modifiers() => match ty.scalar() {
            ColumnType::Char { .. } => plain_type(ColumnType::Text.array()),
            element => plain_type(unconstrained_type(element).ty.array()),
        },
        (_, RoutineKind::Function) => unconstrained_type(ty),
        _ if ty == PLAIN_NUMERIC || routine.ignores_modifiers() => unconstrained_type(ty),
        _ => plain_type(ty),
    }
}

/// Parses the WHEN of a trigger, which is the text of `routine`, as a body that returns its value.
///
/// Errors: as `parse_body`.
pub(crate) fn parse_trigger_condition(routine: &Routine) -> Result<Body> {
    let shadowed = BTreeSet::new();
    let mut parser = BodyParser::new(routine, "", &shadowed, Vec::new())?;
    parser.declare_rows();
    let action = Action::Return(Some(parser.expression(&[])?));
    parser.require_end()?;
    // The text has the catalog's names.
    Ok(Body { written: None, ..parser.finish(block_of(vec![Step { place: Place::START, action }])) })
}

/// Parses the text of EXECUTE as a body of one statement, with `arguments` as `$1`, `$2` and so on. Returns None for any
/// text other than one query or change of rows.
pub(crate) fn parse_dynamic(text: &str, arguments: Vec<VariableType>, schema: &dyn Schema) -> Option<Body> {
    let routine = anonymous_routine(text, Language::Sql);
    let shadowed = shadowing::shadowed_in_statement(text, schema);
    let variables = arguments.into_iter().enumerate().map(|(at, ty)| Variable::new(&format!("${}", at + 1), ty));
    let mut parser = BodyParser::new(&routine, "", &shadowed, variables.collect()).ok()?;
    let tokens = parser.until(&[]);
    let statement = parser.sql_fragment(tokens).ok()?;
    parser.require_end().ok()?;
    let takes_variables = sql::is_change(&statement.tree) || matches!(*statement.tree, Statement::Query(_));
    let action = Action::Run { source: Source::Sql(statement), destination: Destination::Discard };
    takes_variables.then(|| parser.finish(block_of(vec![Step { place: Place::START, action }])))
}

/// Builds an anonymous procedure from the body of `DO $$ ... $$`.
///
/// Errors: syntax errors in the body.
pub(crate) fn parse_do_block(text: &str, types: Option<&TypeScope<'_>>) -> Result<Routine> {
    let routine = anonymous_routine(text, Language::Plpgsql);
    // The caller's own rules apply when the block runs.
    parse_routine(&Routine { rules: Rules::newest().recorded, ..routine.clone() }, "", &BTreeSet::new(), types)?;
    Ok(routine)
}

/// A procedure without a name or parameters.
pub(crate) fn anonymous_routine(text: &str, language: Language) -> Routine {
    Routine {
        id: 0,
        name: String::new(),
        kind: RoutineKind::Procedure,
        language,
        parameters: Vec::new(),
        returns: Returns::Nothing,
        declared_results: Vec::new(),
        body: text.to_owned(),
        place: None,
        named_in_format: None,
        body_form: None,
        rules: None,
        aggregate: None,
        depends_on: Vec::new(),
        as_owner: false,
        is_strict: false,
        needs: Vec::new(),
        version: 0,
        overloads: None,
        volatility: None,
        settings: Vec::new(),
        planner: Default::default(),
        is_interpreted: false,
    }
}

fn block_of(steps: Vec<Step>) -> Block {
    Block { label: Scope::ROOT, variables: Vec::new(), steps, handlers: None }
}

fn scalar_variable(name: &str, ty: ColumnType) -> Variable {
    Variable::new(name, VariableType::Scalar(plain_type(ty)))
}

struct BodyParser<'a> {
    routine: &'a Routine,
    text: &'a str,
    shadowed: &'a BTreeSet<String>,
    /// None if every name means an object of `public`.
    types: Option<&'a TypeScope<'a>>,
    tokens: Vec<TokenWithSpan>,
    at: usize,
    /// The names that are visible at the next token.
    scope: Scope,
    /// The enclosing blocks and loops, innermost last.
    enclosing: Vec<Enclosing>,
    depth: usize,
    step_count: usize,
    // The other fields become those of the `Body`.
    variables: Vec<Variable>,
    names: Names,
    found: usize,
    outputs: Vec<usize>,
    new_row: Option<usize>,
    session_user: Option<usize>,
    positioned: BTreeMap<usize, usize>,
    conflict: VariableConflict,
    hides_implicit_columns: bool,
    needs_format_13: bool,
    fragment_count: usize,
    may_write: bool,
    creates_temporary: bool,
}

/// A block or a loop whose END has not come yet.
struct Enclosing {
    /// Empty without a label.
    name: String,
    label: Scope,
    is_loop: bool,
    /// The scope that its END restores.
    outer: Scope,
}

impl<'a> BodyParser<'a> {
    fn new(
        routine: &'a Routine,
        label: &str,
        shadowed: &'a BTreeSet<String>,
        parameters: Vec<Variable>,
    ) -> Result<Self> {
        let (scanned, count) = (scan(&routine.body, &TextLimits::default())?, parameters.len());
        if scanned.params_count > count {
            let message = format!("the body refers to ${}, but there are {count} parameters", scanned.params_count);
            return Err(Error::new(Code::InvalidStatement, message));
        }
        let mut parser = Self {
            routine,
            text: &routine.body,
            shadowed,
            types: None,
            tokens: reader::with_range_operators(scanned.tokens),
            at: 0,
            scope: Scope::ROOT,
            enclosing: Vec::new(),
            depth: 0,
            step_count: 0,
            variables: Vec::new(),
            names: Names::new(label),
            found: count,
            outputs: Vec::new(),
            new_row: None,
            session_user: None,
            positioned: BTreeMap::new(),
            conflict: VariableConflict::Error,
            hides_implicit_columns: false,
            needs_format_13: false,
            fragment_count: 0,
            may_write: false,
            creates_temporary: false,
        };
        for parameter in parameters {
            parser.declare(parameter);
        }
        parser.variables.push(scalar_variable("found", ColumnType::Boolean));
        parser.variables.push(scalar_variable(CURRENT_USER, ColumnType::Text));
        Ok(parser)
    }

    fn finish(self, block: Block) -> Body {
        let (text, shadowed) = (self.text.to_owned(), self.shadowed.clone());
        let written = Some(WrittenBody {
            text,
            shadowed,
            rules: rules_of_body(self.routine),
            has_used_path: self.types.is_some(),
            creates_temporary: self.creates_temporary,
        });
        Body {
            variables: self.variables,
            names: self.names,
            block,
            found: self.found,
            outputs: self.outputs,
            new_row: self.new_row,
            session_user: self.session_user,
            positioned: self.positioned,
            conflict: self.conflict,
            hides_implicit_columns: self.hides_implicit_columns,
            needs_format_13: self.needs_format_13,
            fragment_count: self.fragment_count,
            may_write: self.may_write,
            written,
        }
    }

    /// Adds a variable to the innermost block, and returns its position.
    fn declare(&mut self, variable: Variable) -> usize {
        let at = self.variables.len();
        self.scope = self.names.add_variable(self.scope, &variable.name, at);
        self.variables.push(variable);
        at
    }

    /// Makes FOUND visible, unless a parameter has that name.
    fn declare_found(&mut self) {
        if !self.names.is_in_block(self.scope, "found") {
            self.scope = self.names.add_variable(self.scope, "found", self.found);
        }
    }

    fn declare_rows(&mut self) {
        self.new_row = Some(self.declare(Variable::new("new", VariableType::Record)));
        self.declare(Variable::new("old", VariableType::Record));
    }

    /// Parses statements. The rows of the last one are the result.
    fn sql_body(&mut self) -> Result<Block> {
        self.conflict = VariableConflict::UseColumn;
        if self.routine.kind == RoutineKind::Procedure {
            self.declare_found();
        }
        let mut steps = self.statements(&[])?;
        let has_result = self.routine.returns != Returns::Nothing || self.routine.outputs().next().is_some();
        if let Some(Step { action: Action::Run { source: Source::Sql(last), destination }, .. }) = steps.last_mut()
            && has_result
            && sql::returns_rows(&last.tree)
            && !matches!(destination, Destination::Into { .. })
        {
            *destination = Destination::Result;
        } else if has_result && self.routine.kind == RoutineKind::Function {
            let message = "the last statement of a function with a result must be a query, or have RETURNING";
            return Err(Error::precise(Code::InvalidStatement, sqlstate::INVALID_FUNCTION_DEFINITION, message));
        }
        Ok(block_of(steps))
    }

    fn plpgsql_body(&mut self) -> Result<Block> {
        let routine = self.routine;
        self.declare_found();
        match &routine.returns {
            Returns::Rows(columns) if routine.kind == RoutineKind::Function => {
                for (position, (name, ty)) in columns.iter().enumerate() {
                    let column = Variable::new(name, variable_type(*ty, routine.declared_result(position), routine));
                    let at = self.declare(column);
                    self.outputs.push(at);
                }
            }
            Returns::Trigger => {
                self.declare_rows();
                for name in TRIGGER_VARIABLES {
                    let ty = match name {
                        "tg_relid" => ColumnType::BigInt,
                        "tg_nargs" => ColumnType::Integer,
                        TRIGGER_ARGUMENTS => ColumnType::Text.array(),
                        _ => ColumnType::Text,
                    };
                    self.declare(scalar_variable(name, ty));
                }
            }
            _ => {}
        }
        while self.take_token(&Token::Sharp) {
            self.compiler_option()?;
        }
        let label = self.label()?;
        let block = self.block(label)?;
        self.require_end().map(|()| block)
    }

    /// Parses what follows `#` at the beginning of a body.
    fn compiler_option(&mut self) -> Result<()> {
        (self.needs_format_13, self.hides_implicit_columns) = (true, false);
        if self.take("print_strict_params") {
            let is_off = self.take("off");
            return if is_off { Ok(()) } else { Err(self.unsupported("#print_strict_params", "leave it out")) };
        }
        self.require("variable_conflict")?;
        let choices = [
            ("error", VariableConflict::Error),
            ("use_variable", VariableConflict::UseVariable),
            ("use_column", VariableConflict::UseColumn),
        ];
        self.conflict = self.take_one_of(&choices).ok_or_else(|| self.expected("error, use_variable or use_column"))?;
        Ok(())
    }
}
