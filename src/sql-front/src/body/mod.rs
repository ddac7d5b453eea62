//! The syntax tree of a routine's body: PL/pgSQL statements with embedded SQL.
//!
//! The targets of assignments are resolved by the parser. The names within SQL are not, because their meaning depends
//! on tables that an earlier statement may create, and on the fields that a record has when the statement runs.
//!
//! | | |
//! |---|---|
//! | `names` | the scopes of variables and labels |
//! | `datum` | the values of variables: scalars and records |
//! | `raise` | RAISE and the conditions of handlers |
//! | `basic` | the subset of the language that scripts are compiled from |

pub mod basic;
pub mod datum;
pub mod names;
pub mod raise;

use crate::statement::{DeclaredType, Statement};
use model::rules::SqlRules;
use model::{Code, Error, Result};
use names::{Names, Scope};
use raise::{Condition, Raise};
use sqlparser::ast::{DataType, Expr};
use sqlparser::tokenizer::TokenWithSpan;
use std::collections::{BTreeMap, BTreeSet};

/// A parsed body. Within its SQL, `$1` is the first variable.
#[derive(Debug)]
pub struct Body {
    /// The parameters, FOUND, CURRENT_USER, and then all other variables.
    pub variables: Vec<Variable>,
    pub names: Names,
    pub block: Block,
    /// The position of FOUND, which is also the number of parameters.
    pub found: usize,
    /// The variables whose values are the result: output parameters, and the columns of a function's RETURNS TABLE.
    pub outputs: Vec<usize>,
    /// The position of NEW, which OLD and the other `TRIGGER_VARIABLES` follow.
    pub new_row: Option<usize>,
    /// The variable that holds SESSION_USER, if the body reads that.
    pub session_user: Option<usize>,
    /// The cursor variable of each statement with WHERE CURRENT OF, by the id of its fragment.
    pub positioned: BTreeMap<usize, usize>,
    pub conflict: VariableConflict,
    /// Whether a variable hides a column whose name no definition or alias spells out, such as `key` of `jsonb_each`.
    /// It does in the kinds of routines that existed before format 13, which must keep their meaning.
    pub hides_implicit_columns: bool,
    /// Whether it has syntax that a basic body may have only since format 13.
    pub needs_format_13: bool,
    /// The number of expressions and SQL statements.
    pub fragment_count: usize,
    /// Whether the body has a statement that changes or locks rows, or a CALL. EXECUTE does not count.
    pub may_write: bool,
    /// None if its names do not depend on the search path.
    pub written: Option<WrittenBody>,
}

impl Body {
    /// The statements of a LANGUAGE sql body, apart from those that are parsed only when they run.
    pub fn statements(&self) -> impl Iterator<Item = &Fragment<Statement>> {
        self.block.steps.iter().filter_map(|step| match &step.action {
            Action::Run { source: Source::Sql(sql), .. } => Some(sql),
            _ => None,
        })
    }

    /// Like `statements`, for a caller that must see every name in the body.
    ///
    /// Errors: `Unsupported` if it has anything but queries, changes of rows and calls.
    pub fn statements_on_rows(&self) -> Result<Vec<&Fragment<Statement>>> {
        let is_on_rows = |tree: &Statement| !matches!(tree, Statement::Schema(_) | Statement::Explain { .. });
        let statements: Vec<_> = self.statements().filter(|sql| is_on_rows(&sql.tree)).collect();
        if statements.len() < self.block.steps.len() {
            return Err(Error::new(Code::Unsupported, "it has other statements than queries, writes and calls"));
        }
        Ok(statements)
    }
}

/// The context in which the tokens of a `Fragment` can be parsed again.
#[derive(Debug)]
pub struct WrittenBody {
    pub text: String,
    /// See `parse::old_rules::rules_of_body`.
    pub rules: Option<SqlRules>,
    /// The names of built-in functions that mean user-defined ones.
    pub shadowed: BTreeSet<String>,
    /// Whether the names in the trees were looked up in a search path.
    pub has_used_path: bool,
    /// Whether one of the trees creates a temporary table, whose stored name depends on the session.
    pub creates_temporary: bool,
}

/// The meaning of a name that both a variable and a column have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VariableConflict {
    Error,
    UseVariable,
    UseColumn,
}

#[derive(Debug)]
pub struct Variable {
    pub name: String,
    pub ty: VariableType,
    pub is_constant: bool,
    pub is_not_null: bool,
    /// The value that it gets whenever its block is entered.
    pub initial: Option<Expression>,
    pub cursor: Option<BoundCursor>,
}

impl Variable {
    pub fn new(name: &str, ty: VariableType) -> Self {
        Self { name: name.to_owned(), ty, is_constant: false, is_not_null: false, initial: None, cursor: None }
    }

    pub fn catalog_type(&self) -> Option<postgres::types::Type> {
        if let VariableType::OfCatalog(ty) = self.ty { Some(ty) } else { None }
    }
}

/// A type as it is declared.
#[derive(Clone, Debug)]
pub enum VariableType {
    Scalar(DeclaredType),
    /// An enum, a domain or the row type of a table.
    Named(DataType),
    /// A type such as `regclass`. The variable holds an OID or a text, which expressions read through a cast.
    OfCatalog(postgres::types::Type),
    /// `table.column%TYPE`
    Column {
        table: String,
        column: String,
    },
    /// `table%ROWTYPE`
    Row(String),
    Record,
}

/// The query of `name CURSOR (arguments) FOR query`.
#[derive(Debug)]
pub struct BoundCursor {
    pub arguments: Vec<usize>,
    pub query: Source,
    pub can_scroll: bool,
}

/// An expression or an SQL statement, with the names that it sees.
#[derive(Debug)]
pub struct Fragment<T> {
    /// Its number within the body, under which its compiled forms are cached.
    pub id: usize,
    pub scope: Scope,
    /// Its names are those of the search path and the catalog at the beginning of the call.
    pub tree: Box<T>,
    /// The statement that `tree` was parsed from; a SELECT for an expression.
    pub tokens: Vec<TokenWithSpan>,
}

pub type Expression = Fragment<Expr>;

#[derive(Debug)]
pub struct Block {
    /// Identifies the block to EXIT.
    pub label: Scope,
    pub variables: Vec<usize>,
    pub steps: Vec<Step>,
    pub handlers: Option<Handlers>,
}

/// The EXCEPTION section of a block.
#[derive(Debug)]
pub struct Handlers {
    /// The position of SQLSTATE, which SQLERRM follows.
    pub sqlstate: usize,
    pub branches: Vec<(Vec<Condition>, Vec<Step>)>,
}

#[derive(Debug)]
pub struct Step {
    pub place: Place,
    pub action: Action,
}

/// Identifies a step in the context of an error.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    pub line: u64,
    /// Its position among the steps around it, from 1.
    pub number: usize,
    /// PostgreSQL's name for the kind of statement.
    pub statement: &'static str,
}

impl Place {
    pub const BLOCK: &str = "statement block";
    pub const START: Self = Self { line: 1, number: 1, statement: Self::BLOCK };
}

#[derive(Debug)]
pub enum Action {
    Run {
        source: Source,
        destination: Destination,
    },
    Assign {
        to: Target,
        /// Empty unless an element of an array, or a part of `jsonb`, is assigned.
        subscripts: Vec<Expression>,
        value: Expression,
    },
    /// IF or CASE.
    If {
        /// Each condition, and the steps to run if it is the first that holds.
        branches: Vec<(Expression, Vec<Step>)>,
        /// None for a CASE without ELSE, which fails if no condition holds.
        otherwise: Option<Vec<Step>>,
    },
    Block(Box<Block>),
    Loop(Box<Loop>),
    /// EXIT or CONTINUE.
    Jump {
        jump: Jump,
        condition: Option<Expression>,
    },
    Return(Option<Expression>),
    ReturnNext(Option<Expression>),
    Raise(Box<Raise<Expression>>),
    /// RAISE without arguments.
    RaiseAgain,
    Assert {
        condition: Expression,
        message: Option<Expression>,
    },
    /// GET DIAGNOSTICS
    Diagnostics(Vec<(Target, Diagnostic)>),
    Open(Box<Open>),
    /// FETCH, or MOVE if there are no targets.
    Fetch {
        cursor: usize,
        direction: Direction,
        /// None stands for ALL.
        count: Option<Expression>,
        targets: Vec<Target>,
    },
    Close(usize),
    Commit,
    Rollback,
}

/// A statement that is passed to the executor.
#[derive(Debug)]
pub enum Source {
    Sql(Fragment<Statement>),
    /// The text of a statement that takes no variables, such as a schema change. It is parsed when it runs.
    Utility(String),
    /// EXECUTE ... USING
    Dynamic {
        command: Expression,
        arguments: Vec<Expression>,
    },
}

/// The use of a statement's rows.
#[derive(Debug)]
pub enum Destination {
    /// The statement should return none.
    Nowhere,
    /// PERFORM
    Discard,
    Into {
        targets: Vec<Target>,
        /// Anything but one row is an error.
        is_strict: bool,
    },
    /// The rows are added to the routine's result.
    Result,
}

/// A variable, or a field of a record, that is assigned.
#[derive(Debug)]
pub struct Target {
    pub variable: usize,
    pub field: Option<String>,
}

impl Target {
    pub fn whole(variable: usize) -> Self {
        Self { variable, field: None }
    }
}

#[derive(Debug)]
pub struct Loop {
    /// Identifies the loop to EXIT and CONTINUE.
    pub label: Scope,
    pub kind: LoopKind,
    pub steps: Vec<Step>,
}

#[derive(Debug)]
pub enum LoopKind {
    /// WHILE, or LOOP without a condition.
    While(Option<Expression>),
    Integers(IntegerRange),
    Rows {
        targets: Vec<Target>,
        source: Source,
    },
    Cursor {
        record: usize,
        open: Open,
    },
    /// FOREACH. `slice` is the number of dimensions of each item.
    Elements {
        targets: Vec<Target>,
        slice: usize,
        array: Expression,
    },
}

/// `FOR variable IN [REVERSE] first .. last [BY step]`
#[derive(Debug)]
pub struct IntegerRange {
    pub variable: usize,
    pub first: Expression,
    pub last: Expression,
    pub step: Option<Expression>,
    pub is_reverse: bool,
}

/// A transfer of control to the block or the loop with this label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Jump {
    Exit(Scope),
    Continue(Scope),
}

#[derive(Debug)]
pub struct Open {
    pub cursor: usize,
    /// The arguments of a bound cursor, each with its variable.
    pub arguments: Vec<(usize, Expression)>,
    /// None for a bound cursor.
    pub query: Option<Source>,
    pub can_scroll: bool,
}

/// The direction of FETCH and MOVE. NEXT is `Forward` by 1, and LAST is `Absolute` -1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Forward,
    Backward,
    Absolute,
    Relative,
}

/// An item of GET DIAGNOSTICS. All but the first two describe the error that is being handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Diagnostic {
    RowCount,
    Context,
    Sqlstate,
    Message,
    Detail,
    Hint,
    ErrorContext,
    Schema,
    Table,
    Column,
    Constraint,
}

/// Whether a statement changes rows and returns them.
pub fn has_returning(statement: &Statement) -> bool {
    match statement {
        Statement::Insert(insert) => insert.returning.is_some(),
        Statement::Update(update) => update.returning.is_some(),
        Statement::Delete(delete) => delete.returning.is_some(),
        Statement::Compound(compound) => {
            compound.result().is_some_and(|main| !main.is_change() || has_returning(&main.statement))
        }
        _ => false,
    }
}
