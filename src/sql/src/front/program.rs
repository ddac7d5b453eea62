//! Expressions of a table's definition and of procedures, compiled for `model::program`: names become positions, types
//! are checked, and literals take the type of what they are compared with.
//!
//! The language is a part of the queries' one: what it takes, it means the same. What it does not take is refused by
//! name.

use crate::syntax::call::{AS_NUMERIC, TRIM_PADDING};
use crate::syntax::fold;
use crate::syntax::literal;
use crate::syntax::types::column_type;
use model::program::{Comparison, STEPS_MAX, Step};
use model::{Code, ColumnType, Error, Program, Result, Table, Value, text};
use sqlparser::ast::{
    self, BinaryOperator, CastKind, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, UnaryOperator,
};

/// What an expression may use.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    /// The table, as a qualifier.
    pub table: &'a str,
    /// Name, position and type of each column that may be named; none in a default.
    pub columns: &'a [(String, usize, ColumnType)],
    /// The types of the variables that `$1`, `$2`, ... stand for; their positions are from 0.
    pub variables: &'a [ColumnType],
    pub part: Part,
}

/// The columns of a table, as a scope has them.
pub(super) fn columns_of(table: &Table) -> Vec<(String, usize, ColumnType)> {
    table.visible().map(|at| (table.columns[at].name.clone(), at, table.columns[at].ty)).collect()
}

/// What an expression is a part of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// A condition on rows: it must not depend on the time or on chance.
    Condition,
    /// The default of a column, which reads no other columns.
    Default,
    /// The new value of a column that changes its type, the same whenever it is computed.
    Conversion,
    Procedure,
}

/// Types as far as it matters here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    Null,
    Boolean,
    Number,
    Text,
    Bytes,
    Uuid,
    Date,
    Time,
    Timestamp,
}

/// Compiles a condition.
///
/// Errors: `Unsupported`, `NoSuchColumn`, `WrongType`, `LimitExceeded`.
pub(super) fn condition(expr: &Expr, scope: Scope<'_>) -> Result<Program> {
    let (program, class) = compile(expr, scope)?;
    match class {
        Class::Boolean | Class::Null => Ok(program),
        _ => Err(Error::new(Code::WrongType, format!("{expr} is no condition"))),
    }
}

/// Compiles an expression.
///
/// Errors: as `condition`.
pub(super) fn compile(expr: &Expr, scope: Scope<'_>) -> Result<(Program, Class)> {
    let mut compiler = Compiler { scope, steps: Vec::new() };
    let class = compiler.expr(expr, None)?;
    Ok((Program { text: expr.to_string(), steps: compiler.steps }, class))
}

/// Compiles an expression and its cast to a type.
///
/// Errors: as `condition`.
pub(super) fn conversion(expr: &Expr, ty: ColumnType, scope: Scope<'_>) -> Result<Program> {
    let mut compiler = Compiler { scope, steps: Vec::new() };
    compiler.cast(expr, ty)?;
    Ok(Program { text: format!("{expr} as {ty}"), steps: compiler.steps })
}

struct Compiler<'a> {
    scope: Scope<'a>,
    steps: Vec<Step>,
}

/// The types of columns by what they are compared as.
pub(super) fn class_of(ty: ColumnType) -> Class {
    use ColumnType as T;
    match ty {
        T::Boolean => Class::Boolean,
        T::SmallInt | T::Integer | T::BigInt | T::Unsigned | T::Real | T::Double | T::Decimal { .. } => Class::Number,
        T::Char { .. } | T::Varchar { .. } | T::Text | T::Json => Class::Text,
        T::Varbinary => Class::Bytes,
        T::Uuid => Class::Uuid,
        T::Date => Class::Date,
        T::Time => Class::Time,
        T::Timestamp | T::TimestampTz => Class::Timestamp,
    }
}

/// Whether values of this kind can be put into a column of type `ty`.
pub(super) fn goes_into(class: Class, ty: ColumnType) -> bool {
    let wanted = class_of(ty);
    // A timestamp can be cut to its date; a text may spell anything but a number.
    class == wanted
        || (class == Class::Timestamp && wanted == Class::Date)
        || (class == Class::Date && wanted == Class::Timestamp)
        || (class == Class::Text && wanted != Class::Number && wanted != Class::Boolean)
}

/// Whether `model::conversion` makes values of type `ty` from those of this kind.
fn converts_to(class: Class, ty: ColumnType) -> bool {
    match (class, class_of(ty)) {
        (Class::Null | Class::Text, _) | (Class::Number, Class::Boolean) | (Class::Timestamp, Class::Time) => true,
        (Class::Boolean, Class::Number) => ty.is_integer(),
        (_, Class::Text) => class != Class::Bytes && ty != ColumnType::Json,
        _ => goes_into(class, ty),
    }
}

/// A procedure's program compiles with a cast that it can not compute: the procedure may be stored already.
///
/// Errors: `WrongType` for such a cast.
pub(super) fn check_casts(program: &Program) -> Result<()> {
    program.steps.iter().try_for_each(|step| match step {
        Step::Convert { from: Some(from), to } => check_cast(*from, *to),
        _ => Ok(()),
    })
}

/// The program of an expression over a procedure's variables; None when it takes the query engine.
pub(super) fn of_variables(expr: &Expr, variables: &[ColumnType]) -> Option<Program> {
    let (program, _) = compile(expr, Scope { table: "", columns: &[], variables, part: Part::Procedure }).ok()?;
    check_casts(&program).is_ok().then_some(program)
}

fn check_cast(from: ColumnType, to: ColumnType) -> Result<()> {
    if converts_to(class_of(from), to) {
        return Ok(());
    }
    Err(Error::new(Code::WrongType, format!("a value of type {from} can not be cast to {to} here")))
}

/// A type whose values are of this kind.
fn example_of(class: Class) -> Option<ColumnType> {
    Some(match class {
        Class::Null => return None,
        Class::Boolean => ColumnType::Boolean,
        Class::Number => ColumnType::Double,
        Class::Text => ColumnType::Text,
        Class::Bytes => ColumnType::Varbinary,
        Class::Uuid => ColumnType::Uuid,
        Class::Date => ColumnType::Date,
        Class::Time => ColumnType::Time,
        Class::Timestamp => ColumnType::Timestamp,
    })
}

/// The kinds of numbers. An operation on two of them gives the later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Numeric {
    Integer,
    Decimal,
    Float,
}

fn class_of_value(value: &Value) -> Class {
    match value {
        Value::Null | Value::Array(_) => Class::Null,
        Value::Boolean(_) => Class::Boolean,
        Value::Integer(_) | Value::Double(_) | Value::Decimal(_) => Class::Number,
        Value::Text(_) => Class::Text,
        Value::Bytes(_) => Class::Bytes,
        Value::Uuid(_) => Class::Uuid,
        Value::Date(_) => Class::Date,
        Value::Time(_) => Class::Time,
        Value::Timestamp(_) | Value::TimestampTz(_) => Class::Timestamp,
    }
}

impl Compiler<'_> {
    fn push(&mut self, step: Step, class: Class) -> Result<Class> {
        if self.steps.len() >= STEPS_MAX {
            let message = format!("an expression of a table's definition has at most {STEPS_MAX} parts");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        self.steps.push(step);
        Ok(class)
    }

    /// Appends the steps of an expression. A literal becomes one of type `like`, if it is given. Recurses as deep as the
    /// parser, which has bounded it.
    fn expr(&mut self, expr: &Expr, like: Option<ColumnType>) -> Result<Class> {
        if let Some(value) = literal::constant(expr) {
            return self.literal(value?, like);
        }
        match expr {
            Expr::Nested(inner) => self.expr(inner, like),
            // pg_dump writes `'N'::bpchar` beside a column of CHAR: the literal has to be padded like the column.
            Expr::Cast { expr: inner, data_type, .. }
                if matches!(
                    (like, literal::constant(inner)),
                    (Some(ColumnType::Char { .. }), Some(Ok(Value::Text(_))))
                ) && column_type(data_type).is_ok_and(|ty| ty == ColumnType::Text) =>
            {
                self.expr(inner, like)
            }
            Expr::Value(_) => match variable(expr).and_then(|at| Some((at, *self.scope.variables.get(at)?))) {
                Some((at, ty)) => self.push(Step::Column(at), class_of(ty)),
                None => Err(self.unsupported(expr)),
            },
            Expr::Identifier(ident) => self.column(&fold(ident).text),
            Expr::CompoundIdentifier(parts) => match &parts[..] {
                [table, column] if fold(table).text == self.scope.table => self.column(&fold(column).text),
                _ => Err(self.unsupported(expr)),
            },
            Expr::UnaryOp { op, expr: operand } => self.unary(op, operand),
            Expr::BinaryOp { left, op, right } => self.binary(left, op, right),
            Expr::IsNull(inner) => self.test(inner, None, Step::IsNull, false),
            Expr::IsNotNull(inner) => self.test(inner, None, Step::IsNull, true),
            Expr::IsTrue(inner) => self.test(inner, Some(Class::Boolean), Step::IsTruth(true), false),
            Expr::IsNotTrue(inner) => self.test(inner, Some(Class::Boolean), Step::IsTruth(true), true),
            Expr::IsFalse(inner) => self.test(inner, Some(Class::Boolean), Step::IsTruth(false), false),
            Expr::IsNotFalse(inner) => self.test(inner, Some(Class::Boolean), Step::IsTruth(false), true),
            Expr::IsDistinctFrom(left, right) => self.compare(left, right, Step::IsDistinct),
            Expr::IsNotDistinctFrom(left, right) => {
                self.compare(left, right, Step::IsDistinct)?;
                self.push(Step::Not, Class::Boolean)
            }
            Expr::Between { expr, negated, low, high } => {
                self.compare(expr, low, Step::Compare(Comparison::GreaterOrEqual))?;
                self.compare(expr, high, Step::Compare(Comparison::LessOrEqual))?;
                self.push(Step::And, Class::Boolean)?;
                self.negated(*negated)
            }
            Expr::InList { expr, list, negated } => {
                for (at, item) in list.iter().enumerate() {
                    self.compare(expr, item, Step::Compare(Comparison::Equal))?;
                    if at > 0 {
                        self.push(Step::Or, Class::Boolean)?;
                    }
                }
                self.negated(*negated)
            }
            Expr::Like { negated, any: false, expr, pattern, escape_char: None } => {
                self.of_class(expr, Class::Text)?;
                self.of_class(pattern, Class::Text)?;
                self.push(Step::Like, Class::Boolean)?;
                self.negated(*negated)
            }
            Expr::Cast {
                kind: CastKind::Cast | CastKind::DoubleColon,
                expr: inner,
                data_type,
                format: None,
                array: false,
            } => self.cast(inner, column_type(data_type)?),
            Expr::Trim { expr, trim_where: None, trim_what: None, trim_characters: None } => {
                self.of_class(expr, Class::Text)?;
                self.push(Step::Trim, Class::Text)
            }
            Expr::Function(function) => self.function(expr, function),
            other => Err(self.unsupported(other)),
        }
    }

    fn cast(&mut self, expr: &Expr, to: ColumnType) -> Result<Class> {
        let class = self.expr(expr, Some(to))?;
        let from = self.type_of(expr);
        if self.scope.part == Part::Conversion {
            if !converts_to(class, to) {
                let message = format!("{expr} is {}, which can not be converted to {to}", name_of(class));
                return Err(Error::new(Code::WrongType, message).with_hint("say how with USING"));
            }
            return self.push(Step::Convert { from, to }, class_of(to));
        }
        let Some(from) = from.or(example_of(class)) else { return self.push(Step::Cast(to), class_of(to)) };
        if self.scope.part != Part::Procedure {
            check_cast(from, to)?;
            // The plain step where it is enough: instances of older builds know no other.
            let is_plain = goes_into(class, to) && !matches!(from, ColumnType::Char { .. } | ColumnType::Real);
            return self
                .push(if is_plain { Step::Cast(to) } else { Step::Convert { from: Some(from), to } }, class_of(to));
        }
        match to {
            ColumnType::Char { length } | ColumnType::Varchar { length } => {
                self.push(Step::Convert { from: Some(from), to: ColumnType::Text }, Class::Text)?;
                self.push(Step::Cut(length), Class::Text)?;
                // A procedure keeps the texts of CHAR without padding.
                self.push(Step::Convert { from: Some(to), to: ColumnType::Text }, Class::Text)
            }
            _ => self.push(Step::Convert { from: Some(from), to }, class_of(to)),
        }
    }

    fn literal(&mut self, value: Value, like: Option<ColumnType>) -> Result<Class> {
        let value = match (value, like) {
            // A procedure reads the texts of CHAR without the spaces that pad them.
            (Value::Text(text), Some(ColumnType::Char { .. })) if self.scope.part == Part::Procedure => {
                Value::Text(text.trim_end_matches(' ').to_owned())
            }
            (value @ Value::Text(_), Some(ty)) if class_of(ty) != Class::Number => {
                text::assigned(value.clone(), ty).or_else(|error| {
                    // A text that is too long for its column is merely equal to no value of it.
                    if class_of(ty) == Class::Text { Ok(value) } else { Err(error) }
                })?
            }
            (value, _) => value,
        };
        let class = class_of_value(&value);
        self.push(Step::Constant(value), class)
    }

    fn column(&mut self, name: &str) -> Result<Class> {
        let Some((_, position, ty)) = self.scope.columns.iter().find(|(column, ..)| column == name) else {
            return Err(match self.scope.part {
                Part::Default => Error::new(Code::Unsupported, format!("a default can not read column \"{name}\"")),
                Part::Procedure if self.scope.columns.is_empty() => {
                    Error::new(Code::NoSuchColumn, format!("there is no variable \"{name}\""))
                }
                _ => Error::new(Code::NoSuchColumn, format!("table \"{}\" has no column \"{name}\"", self.scope.table)),
            });
        };
        self.push(Step::Column(*position), class_of(*ty))
    }

    /// The type of a plain column, which literals beside it take.
    fn type_of(&self, expr: &Expr) -> Option<ColumnType> {
        let name = match expr {
            Expr::Nested(inner) => return self.type_of(inner),
            Expr::Identifier(ident) => fold(ident).text,
            Expr::CompoundIdentifier(parts) => fold(parts.last()?).text,
            Expr::Cast { data_type, .. } => return column_type(data_type).ok(),
            Expr::Value(_) => return self.scope.variables.get(variable(expr)?).copied(),
            _ => return None,
        };
        self.scope.columns.iter().find(|(column, ..)| *column == name).map(|(_, _, ty)| *ty)
    }

    fn of_class(&mut self, expr: &Expr, wanted: Class) -> Result<()> {
        let found = self.expr(expr, None)?;
        if found == wanted || found == Class::Null {
            return Ok(());
        }
        let message = format!("{expr} is {}, not {}", name_of(found), name_of(wanted));
        Err(Error::new(Code::WrongType, message))
    }

    fn test(&mut self, inner: &Expr, class: Option<Class>, step: Step, negated: bool) -> Result<Class> {
        match class {
            Some(class) => self.of_class(inner, class)?,
            None => {
                self.expr(inner, None)?;
            }
        }
        self.push(step, Class::Boolean)?;
        self.negated(negated)
    }

    fn negated(&mut self, negated: bool) -> Result<Class> {
        if negated { self.push(Step::Not, Class::Boolean) } else { Ok(Class::Boolean) }
    }

    fn unary(&mut self, op: &UnaryOperator, operand: &Expr) -> Result<Class> {
        match op {
            UnaryOperator::Not => {
                self.of_class(operand, Class::Boolean)?;
                self.push(Step::Not, Class::Boolean)
            }
            UnaryOperator::Minus => {
                self.of_class(operand, Class::Number)?;
                self.push(Step::Negate, Class::Number)
            }
            UnaryOperator::Plus => {
                self.of_class(operand, Class::Number)?;
                Ok(Class::Number)
            }
            other => Err(Error::new(Code::Unsupported, format!("the operator {other} is not supported here"))),
        }
    }

    fn binary(&mut self, left: &Expr, op: &BinaryOperator, right: &Expr) -> Result<Class> {
        use BinaryOperator as B;
        let comparison = match op {
            B::Eq => Comparison::Equal,
            B::NotEq => Comparison::NotEqual,
            B::Lt => Comparison::Less,
            B::LtEq => Comparison::LessOrEqual,
            B::Gt => Comparison::Greater,
            B::GtEq => Comparison::GreaterOrEqual,
            B::And | B::Or => {
                self.of_class(left, Class::Boolean)?;
                self.of_class(right, Class::Boolean)?;
                return self.push(if *op == B::And { Step::And } else { Step::Or }, Class::Boolean);
            }
            B::StringConcat => return self.concatenate(left, right),
            other => return self.arithmetic(left, other, right),
        };
        self.compare(left, right, Step::Compare(comparison))
    }

    /// `||` joins a text with the text of any value but bytes.
    fn concatenate(&mut self, left: &Expr, right: &Expr) -> Result<Class> {
        let mut classes = [Class::Null; 2];
        for (side, class) in [left, right].into_iter().zip(&mut classes) {
            *class = self.expr(side, None)?;
            if !matches!(*class, Class::Text | Class::Null) {
                self.push(Step::Convert { from: self.type_of(side), to: ColumnType::Text }, Class::Text)?;
            }
        }
        if classes.contains(&Class::Bytes) || !classes.iter().any(|class| matches!(class, Class::Text | Class::Null)) {
            let [a, b] = classes.map(name_of);
            return Err(Error::new(Code::WrongType, format!("{left} || {right}: {a} and {b} do not go together")));
        }
        self.push(Step::Concatenate, Class::Text)
    }

    fn arithmetic(&mut self, left: &Expr, op: &BinaryOperator, right: &Expr) -> Result<Class> {
        let step = match op {
            BinaryOperator::Plus => Step::Add,
            BinaryOperator::Minus => Step::Subtract,
            BinaryOperator::Multiply => Step::Multiply,
            BinaryOperator::Divide => Step::Divide,
            BinaryOperator::Modulo => Step::Remainder,
            other => return Err(Error::new(Code::Unsupported, format!("the operator {other} is not supported here"))),
        };
        let of_decimals = step == Step::Divide && self.numeric(left).max(self.numeric(right)) == Numeric::Decimal;
        if of_decimals && self.scope.part != Part::Procedure {
            let error =
                Error::new(Code::Unsupported, format!("{left} / {right}: division of decimals in a definition"));
            return Err(error.with_hint("multiply instead, or CAST to DOUBLE PRECISION"));
        }
        let step = if of_decimals { Step::DivideDecimals } else { step };
        let classes = (self.expr(left, None)?, self.expr(right, None)?);
        match classes {
            (Class::Date, Class::Number) if matches!(step, Step::Add | Step::Subtract) => self.push(step, Class::Date),
            (Class::Date, Class::Date) if step == Step::Subtract => self.push(step, Class::Number),
            (Class::Number | Class::Null, Class::Number | Class::Null) => self.push(step, Class::Number),
            (left_class, right_class) => {
                let (a, b) = (name_of(left_class), name_of(right_class));
                let message = format!("{left} {op} {right}: {a} and {b} do not go together");
                Err(Error::new(Code::WrongType, message))
            }
        }
    }

    /// The kind of number that an expression gives, whatever its operands' values are. Integer for what is no number.
    fn numeric(&self, expr: &Expr) -> Numeric {
        match (self.type_of(expr), literal::constant(expr), expr) {
            (Some(ColumnType::Decimal { .. }), ..) | (_, Some(Ok(Value::Decimal(_))), _) => Numeric::Decimal,
            (Some(ColumnType::Real | ColumnType::Double), ..) | (_, Some(Ok(Value::Double(_))), _) => Numeric::Float,
            (.., Expr::Nested(inner) | Expr::UnaryOp { expr: inner, .. }) => self.numeric(inner),
            (.., Expr::BinaryOp { left, right, .. }) => self.numeric(left).max(self.numeric(right)),
            (.., Expr::Function(function)) => match function.name.to_string().to_lowercase().as_str() {
                AS_NUMERIC => Numeric::Decimal,
                "abs" | "coalesce" => self.widest(&plain_arguments(function).unwrap_or_default()),
                _ => Numeric::Integer,
            },
            _ => Numeric::Integer,
        }
    }

    fn widest(&self, exprs: &[&Expr]) -> Numeric {
        exprs.iter().map(|expr| self.numeric(expr)).max().unwrap_or(Numeric::Integer)
    }

    fn compare(&mut self, left: &Expr, right: &Expr, step: Step) -> Result<Class> {
        let (of_left, of_right) = (self.type_of(left), self.type_of(right));
        let classes = (self.expr(left, of_right)?, self.expr(right, of_left)?);
        let fits = match classes {
            (Class::Null, _) | (_, Class::Null) => true,
            (Class::Date, Class::Timestamp) | (Class::Timestamp, Class::Date) => true,
            (left, right) => left == right,
        };
        if !fits {
            let (a, b) = (name_of(classes.0), name_of(classes.1));
            let message = format!("{left} and {right} can not be compared: {a} and {b}");
            return Err(Error::new(Code::WrongType, message));
        }
        self.push(step, Class::Boolean)
    }

    fn function(&mut self, expr: &Expr, function: &sqlparser::ast::Function) -> Result<Class> {
        let is_plain = function.filter.is_none() && function.over.is_none() && function.within_group.is_empty();
        let (true, Some(args)) = (is_plain, plain_arguments(function)) else { return Err(self.unsupported(expr)) };
        let name = function.name.to_string().to_lowercase();
        let one = |compiler: &mut Self, class: Class, step: Step, answer: Class| {
            compiler.of_class(args[0], class)?;
            compiler.push(step, answer)
        };
        match (name.as_str(), args.len()) {
            ("length" | "char_length" | "character_length", 1) => {
                one(self, Class::Text, Step::Characters, Class::Number)
            }
            ("octet_length", 1) => {
                self.expr(args[0], None)?;
                self.push(Step::Octets, Class::Number)
            }
            ("lower", 1) => one(self, Class::Text, Step::Lower, Class::Text),
            ("upper", 1) => one(self, Class::Text, Step::Upper, Class::Text),
            ("trim" | "btrim", 1) => one(self, Class::Text, Step::Trim, Class::Text),
            ("abs", 1) => one(self, Class::Number, Step::Absolute, Class::Number),
            ("coalesce", 1..) => self.coalesce(&args),
            (AS_NUMERIC, 2) if self.scope.part == Part::Procedure => {
                self.expr(args[0], None)?;
                self.push(Step::ToDecimal, Class::Number)
            }
            (TRIM_PADDING, 1) if self.scope.part == Part::Procedure => {
                let step = Step::Convert { from: Some(ColumnType::Char { length: 1 }), to: ColumnType::Text };
                one(self, Class::Text, step, Class::Text)
            }
            ("now" | "current_timestamp" | "transaction_timestamp" | "statement_timestamp", 0) => {
                self.changing(Step::Now, Class::Timestamp)
            }
            ("localtimestamp", 0) => self.now_as(ColumnType::Timestamp, Class::Timestamp),
            ("current_date", 0) => self.now_as(ColumnType::Date, Class::Date),
            ("gen_random_uuid" | "uuid", 0) => self.changing(Step::NewUuid, Class::Uuid),
            _ => Err(self.unsupported(expr)),
        }
    }

    fn coalesce(&mut self, args: &[&Expr]) -> Result<Class> {
        let mut class = Class::Null;
        for (at, arg) in args.iter().enumerate() {
            let found = self.expr(arg, args.iter().find_map(|arg| self.type_of(arg)))?;
            if class != Class::Null && found != Class::Null && found != class {
                let (a, b) = (name_of(class), name_of(found));
                return Err(Error::new(Code::WrongType, format!("coalesce: {a} and {b} do not go together")));
            }
            class = if class == Class::Null { found } else { class };
            if at > 0 {
                self.push(Step::Coalesce, class)?;
            }
        }
        // An integer in the place of a float must not be divided as one.
        if self.widest(args) == Numeric::Float && args.iter().any(|arg| self.numeric(arg) != Numeric::Float) {
            return self.push(Step::Cast(ColumnType::Double), class);
        }
        Ok(class)
    }

    fn unsupported(&self, expr: &Expr) -> Error {
        let place = match self.scope.part {
            Part::Condition | Part::Default | Part::Conversion => "in a table's definition",
            Part::Procedure => "in a procedure that writes",
        };
        Error::new(Code::Unsupported, format!("\"{expr}\" is not supported {place}")).with_hint(
            "there are columns, literals, comparisons, AND, OR, NOT, IS NULL, IN, BETWEEN, LIKE, arithmetic, ||, CAST, \
             length, lower, upper, trim, abs and coalesce; in defaults also current_timestamp, current_date and \
             gen_random_uuid()",
        )
    }

    fn now_as(&mut self, ty: ColumnType, class: Class) -> Result<Class> {
        self.changing(Step::Now, class)?;
        self.push(Step::Cast(ty), class)
    }

    /// Appends a step whose value is another one each time.
    fn changing(&mut self, step: Step, class: Class) -> Result<Class> {
        if matches!(self.scope.part, Part::Default | Part::Procedure) {
            return self.push(step, class);
        }
        let message =
            "a condition or conversion of rows must not depend on time or chance: it is computed more than once";
        Err(Error::new(Code::InvalidStatement, message))
    }
}

/// The variable that a placeholder stands for, from 0.
pub(super) fn variable(expr: &Expr) -> Option<usize> {
    let Expr::Value(value) = expr else { return None };
    let ast::Value::Placeholder(name) = &value.value else { return None };
    name.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1)
}

/// The arguments of a call that has nothing but values in its parentheses.
fn plain_arguments(function: &ast::Function) -> Option<Vec<&Expr>> {
    match &function.args {
        FunctionArguments::None => Some(Vec::new()),
        FunctionArguments::List(list) if list.clauses.is_empty() && list.duplicate_treatment.is_none() => {
            list.args.iter().map(plain_argument).collect()
        }
        _ => None,
    }
}

fn plain_argument(arg: &FunctionArg) -> Option<&Expr> {
    match arg {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    }
}

fn name_of(class: Class) -> &'static str {
    match class {
        Class::Null => "null",
        Class::Boolean => "boolean",
        Class::Number => "a number",
        Class::Text => "text",
        Class::Bytes => "varbinary",
        Class::Uuid => "uuid",
        Class::Date => "a date",
        Class::Time => "a time",
        Class::Timestamp => "a timestamp",
    }
}
