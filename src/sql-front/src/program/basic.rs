//! Compiles an expression to the basic steps of formats 1 to 7, one for each operator. Types are checked by class, and
//! a literal takes the type of the value that it is compared with.
//!
//! The language is a small subset of query expressions. Anything outside it is rejected with an error that names it.

use super::{
    ExprContext, Scope, TypeClass, check_cast, check_conversion, check_size, is_assignable, name_of, type_class_of,
    variable_of_placeholder,
};
use model::program::{Comparison, Step};
use model::{Code, ColumnType, Error, Result, Value, text};
use sql_syntax::call::{AS_NUMERIC, TRIM_PADDING};
use sql_syntax::fold_case;
use sql_syntax::literal;
use sql_syntax::types::{cast_type, column_type, time_rounding};
use sqlparser::ast::{
    self, BinaryOperator, CastKind, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, UnaryOperator,
};

/// Returns the steps of an expression, followed by a cast to `cast` if that is given, and the class of the result.
///
/// Errors: as `super::compile_condition`.
pub(super) fn compile(expr: &Expr, cast: Option<ColumnType>, scope: Scope<'_>) -> Result<(Vec<Step>, TypeClass)> {
    let mut compiler = Compiler { scope, steps: Vec::new() };
    let class = match cast {
        Some(ty) => compiler.cast(expr, ty)?,
        None => compiler.expr(expr, None)?,
    };
    Ok((compiler.steps, class))
}

struct Compiler<'a> {
    scope: Scope<'a>,
    steps: Vec<Step>,
}

/// A representative type of this class.
fn example_of(class: TypeClass) -> Option<ColumnType> {
    Some(match class {
        TypeClass::Null | TypeClass::Interval | TypeClass::Array => return None,
        TypeClass::Boolean => ColumnType::Boolean,
        TypeClass::Number => ColumnType::Double,
        TypeClass::Text => ColumnType::Text,
        TypeClass::Bytes => ColumnType::Varbinary,
        TypeClass::Uuid => ColumnType::Uuid,
        TypeClass::Date => ColumnType::Date,
        TypeClass::Time => ColumnType::Time,
        TypeClass::Timestamp => ColumnType::Timestamp,
    })
}

/// The kinds of numbers, from narrowest to widest. An operation on two kinds yields the wider one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Numeric {
    Integer,
    Decimal,
    Float,
}

fn class_of_value(value: &Value) -> TypeClass {
    match value {
        Value::Null | Value::Array(_) => TypeClass::Null,
        Value::Boolean(_) => TypeClass::Boolean,
        Value::Integer(_) | Value::Double(_) | Value::Decimal(_) => TypeClass::Number,
        Value::Text(_) => TypeClass::Text,
        Value::Bytes(_) => TypeClass::Bytes,
        Value::Uuid(_) => TypeClass::Uuid,
        Value::Date(_) => TypeClass::Date,
        Value::Time(_) => TypeClass::Time,
        Value::Timestamp(_) | Value::TimestampTz(_) => TypeClass::Timestamp,
    }
}

impl Compiler<'_> {
    fn push(&mut self, step: Step, class: TypeClass) -> Result<TypeClass> {
        check_size(self.steps.len() + 1)?;
        self.steps.push(step);
        Ok(class)
    }

    /// Appends the steps of an expression. A literal is converted to the type `like`, if given. The recursion depth is
    /// bounded by the parser's limit.
    fn expr(&mut self, expr: &Expr, like: Option<ColumnType>) -> Result<TypeClass> {
        if let Some(value) = literal::constant_value(expr) {
            return self.literal(value?, like);
        }
        match expr {
            Expr::Nested(inner) => self.expr(inner, like),
            // pg_dump writes `'N'::bpchar` beside a column of CHAR: the literal has to be padded like the column.
            Expr::Cast { expr: inner, data_type, .. }
                if matches!(
                    (like, literal::constant_value(inner)),
                    (Some(ColumnType::Char { .. }), Some(Ok(Value::Text(_))))
                ) && column_type(data_type).is_ok_and(|ty| ty == ColumnType::Text) =>
            {
                self.expr(inner, like)
            }
            Expr::Value(_) => {
                match variable_of_placeholder(expr).and_then(|at| Some((at, *self.scope.variables.get(at)?))) {
                    Some((at, ty)) => self.input(at, ty),
                    None => Err(self.unsupported(expr)),
                }
            }
            Expr::Identifier(ident) => self.column(&fold_case(ident).text),
            Expr::CompoundIdentifier(parts) => match &parts[..] {
                [table, column] if self.scope.is_table(&fold_case(table).text) => self.column(&fold_case(column).text),
                _ => Err(self.unsupported(expr)),
            },
            Expr::UnaryOp { op, expr: operand } => self.unary(op, operand),
            Expr::BinaryOp { left, op, right } => self.binary(left, op, right),
            Expr::IsNull(inner) => self.test(inner, None, Step::IsNull, false),
            Expr::IsNotNull(inner) => self.test(inner, None, Step::IsNull, true),
            Expr::IsTrue(inner) => self.test(inner, Some(TypeClass::Boolean), Step::IsTruth(true), false),
            Expr::IsNotTrue(inner) => self.test(inner, Some(TypeClass::Boolean), Step::IsTruth(true), true),
            Expr::IsFalse(inner) => self.test(inner, Some(TypeClass::Boolean), Step::IsTruth(false), false),
            Expr::IsNotFalse(inner) => self.test(inner, Some(TypeClass::Boolean), Step::IsTruth(false), true),
            Expr::IsDistinctFrom(left, right) => self.compare(left, right, Step::IsDistinct),
            Expr::IsNotDistinctFrom(left, right) => {
                self.compare(left, right, Step::IsDistinct)?;
                self.push(Step::Not, TypeClass::Boolean)
            }
            Expr::Between { expr, negated, low, high } => {
                self.compare(expr, low, Step::Compare(Comparison::GreaterOrEqual))?;
                self.compare(expr, high, Step::Compare(Comparison::LessOrEqual))?;
                self.push(Step::And, TypeClass::Boolean)?;
                self.negated(*negated)
            }
            Expr::InList { expr, list, negated } => {
                for (at, item) in list.iter().enumerate() {
                    self.compare(expr, item, Step::Compare(Comparison::Equal))?;
                    if at > 0 {
                        self.push(Step::Or, TypeClass::Boolean)?;
                    }
                }
                self.negated(*negated)
            }
            Expr::Like { negated, any: false, expr, pattern, escape_char: None } => {
                self.expect_class(expr, TypeClass::Text)?;
                self.expect_class(pattern, TypeClass::Text)?;
                self.push(Step::Like, TypeClass::Boolean)?;
                self.negated(*negated)
            }
            Expr::Cast {
                kind: CastKind::Cast | CastKind::DoubleColon,
                expr: inner,
                data_type,
                format: None,
                array: false,
            } if time_rounding(data_type).is_none() => match cast_type(data_type)? {
                ColumnType::Interval | ColumnType::Array(_) | model::canonical_text_types!() => {
                    Err(self.unsupported(expr))
                }
                to => self.cast(inner, to),
            },
            Expr::Trim { expr, trim_where: None, trim_what: None, trim_characters: None } => {
                self.expect_class(expr, TypeClass::Text)?;
                self.push(Step::Trim, TypeClass::Text)
            }
            Expr::Function(function) => self.function(expr, function),
            other => Err(self.unsupported(other)),
        }
    }

    fn cast(&mut self, expr: &Expr, to: ColumnType) -> Result<TypeClass> {
        let class = self.expr(expr, Some(to))?;
        let from = self.type_of(expr);
        if self.scope.context == ExprContext::Conversion {
            check_conversion(expr, class, to)?;
            return self.push(Step::Convert { from, to }, type_class_of(to));
        }
        let Some(from) = from.or(example_of(class)) else { return self.push(Step::Cast(to), type_class_of(to)) };
        if self.scope.context != ExprContext::Procedure {
            check_cast(from, to)?;
            // Prefer `Step::Cast` where it is enough, because older builds do not support `Step::Convert`.
            let is_plain = is_assignable(class, to) && !matches!(from, ColumnType::Char { .. } | ColumnType::Real);
            return self.push(
                if is_plain { Step::Cast(to) } else { Step::Convert { from: Some(from), to } },
                type_class_of(to),
            );
        }
        match to {
            ColumnType::Char { length } | ColumnType::Varchar { length } => {
                self.push(Step::Convert { from: Some(from), to: ColumnType::Text }, TypeClass::Text)?;
                self.push(Step::Cut(length), TypeClass::Text)?;
                // A procedure stores CHAR values without padding.
                self.push(Step::Convert { from: Some(to), to: ColumnType::Text }, TypeClass::Text)
            }
            _ => self.push(Step::Convert { from: Some(from), to }, type_class_of(to)),
        }
    }

    fn literal(&mut self, value: Value, like: Option<ColumnType>) -> Result<TypeClass> {
        let value = match (value, like) {
            // A procedure reads CHAR values without their padding.
            (Value::Text(text), Some(ColumnType::Char { .. })) if self.scope.context == ExprContext::Procedure => {
                Value::Text(text.trim_end_matches(' ').to_owned())
            }
            (value @ Value::Text(_), Some(ty)) if type_class_of(ty) != TypeClass::Number => {
                text::assignment_cast(value.clone(), ty).or_else(|error| {
                    // A string that is too long for its column is not an error: it just equals no value.
                    if type_class_of(ty) == TypeClass::Text { Ok(value) } else { Err(error) }
                })?
            }
            (value, _) => value,
        };
        let class = class_of_value(&value);
        self.push(Step::Constant(value), class)
    }

    fn column(&mut self, name: &str) -> Result<TypeClass> {
        let (position, ty) = self.scope.column(name)?;
        self.input(position, ty)
    }

    /// Pushes a column or a variable.
    fn input(&mut self, position: usize, ty: ColumnType) -> Result<TypeClass> {
        if ty.needs_format_11() {
            // Basic steps would compare and concatenate it as text.
            return Err(Error::new(Code::Unsupported, format!("a value of type {ty} is not supported here")));
        }
        self.push(Step::Column(position), type_class_of(ty))
    }

    /// The type of a column, variable or cast, which adjacent literals are converted to.
    fn type_of(&self, expr: &Expr) -> Option<ColumnType> {
        let name = match expr {
            Expr::Nested(inner) => return self.type_of(inner),
            Expr::Identifier(ident) => fold_case(ident).text,
            Expr::CompoundIdentifier(parts) => fold_case(parts.last()?).text,
            Expr::Cast { data_type, .. } => return cast_type(data_type).ok(),
            Expr::Value(_) => return self.scope.variables.get(variable_of_placeholder(expr)?).copied(),
            _ => return None,
        };
        self.scope.columns.iter().find(|it| it.name == name).map(|it| it.ty)
    }

    fn expect_class(&mut self, expr: &Expr, wanted: TypeClass) -> Result<()> {
        let found = self.expr(expr, None)?;
        if found == wanted || found == TypeClass::Null {
            return Ok(());
        }
        let message = format!("{expr} is {}, not {}", name_of(found), name_of(wanted));
        Err(Error::new(Code::WrongType, message))
    }

    fn test(&mut self, inner: &Expr, class: Option<TypeClass>, step: Step, negated: bool) -> Result<TypeClass> {
        match class {
            Some(class) => self.expect_class(inner, class)?,
            None => {
                self.expr(inner, None)?;
            }
        }
        self.push(step, TypeClass::Boolean)?;
        self.negated(negated)
    }

    fn negated(&mut self, negated: bool) -> Result<TypeClass> {
        if negated { self.push(Step::Not, TypeClass::Boolean) } else { Ok(TypeClass::Boolean) }
    }

    fn unary(&mut self, op: &UnaryOperator, operand: &Expr) -> Result<TypeClass> {
        match op {
            UnaryOperator::Not => {
                self.expect_class(operand, TypeClass::Boolean)?;
                self.push(Step::Not, TypeClass::Boolean)
            }
            UnaryOperator::Minus => {
                self.expect_class(operand, TypeClass::Number)?;
                self.push(Step::Negate, TypeClass::Number)
            }
            UnaryOperator::Plus => {
                self.expect_class(operand, TypeClass::Number)?;
                Ok(TypeClass::Number)
            }
            other => Err(Error::new(Code::Unsupported, format!("the operator {other} is not supported here"))),
        }
    }

    fn binary(&mut self, left: &Expr, op: &BinaryOperator, right: &Expr) -> Result<TypeClass> {
        use BinaryOperator as B;
        let comparison = match op {
            B::Eq => Comparison::Equal,
            B::NotEq => Comparison::NotEqual,
            B::Lt => Comparison::Less,
            B::LtEq => Comparison::LessOrEqual,
            B::Gt => Comparison::Greater,
            B::GtEq => Comparison::GreaterOrEqual,
            B::And | B::Or => {
                self.expect_class(left, TypeClass::Boolean)?;
                self.expect_class(right, TypeClass::Boolean)?;
                return self.push(if *op == B::And { Step::And } else { Step::Or }, TypeClass::Boolean);
            }
            B::StringConcat => return self.concatenate(left, right),
            other => return self.arithmetic(left, other, right),
        };
        self.compare(left, right, Step::Compare(comparison))
    }

    /// `||` concatenates a string with the string form of any value except bytes.
    fn concatenate(&mut self, left: &Expr, right: &Expr) -> Result<TypeClass> {
        let mut classes = [TypeClass::Null; 2];
        for (side, class) in [left, right].into_iter().zip(&mut classes) {
            *class = self.expr(side, None)?;
            if !matches!(*class, TypeClass::Text | TypeClass::Null) {
                self.push(Step::Convert { from: self.type_of(side), to: ColumnType::Text }, TypeClass::Text)?;
            }
        }
        if classes.contains(&TypeClass::Bytes)
            || !classes.iter().any(|class| matches!(class, TypeClass::Text | TypeClass::Null))
        {
            let [a, b] = classes.map(name_of);
            return Err(Error::new(Code::WrongType, format!("{left} || {right}: {a} and {b} are incompatible")));
        }
        self.push(Step::Concatenate, TypeClass::Text)
    }

    fn arithmetic(&mut self, left: &Expr, op: &BinaryOperator, right: &Expr) -> Result<TypeClass> {
        let step = match op {
            BinaryOperator::Plus => Step::Add,
            BinaryOperator::Minus => Step::Subtract,
            BinaryOperator::Multiply => Step::Multiply,
            BinaryOperator::Divide => Step::Divide,
            BinaryOperator::Modulo => Step::Remainder,
            other => return Err(Error::new(Code::Unsupported, format!("the operator {other} is not supported here"))),
        };
        let of_decimals = step == Step::Divide && self.numeric(left).max(self.numeric(right)) == Numeric::Decimal;
        if of_decimals && self.scope.context != ExprContext::Procedure {
            let error = Error::new(
                Code::Unsupported,
                format!("{left} / {right}: division of decimals is not supported in a definition"),
            );
            return Err(error.with_hint("multiply instead, or CAST to DOUBLE PRECISION"));
        }
        let step = if of_decimals { Step::DivideDecimals } else { step };
        let classes = (self.expr(left, None)?, self.expr(right, None)?);
        match classes {
            (TypeClass::Date, TypeClass::Number) if matches!(step, Step::Add | Step::Subtract) => {
                self.push(step, TypeClass::Date)
            }
            (TypeClass::Date, TypeClass::Date) if step == Step::Subtract => self.push(step, TypeClass::Number),
            (TypeClass::Number | TypeClass::Null, TypeClass::Number | TypeClass::Null) => {
                self.push(step, TypeClass::Number)
            }
            (left_class, right_class) => {
                let (a, b) = (name_of(left_class), name_of(right_class));
                let message = format!("{left} {op} {right}: {a} and {b} are incompatible");
                Err(Error::new(Code::WrongType, message))
            }
        }
    }

    /// The kind of number that an expression yields, determined from types alone. `Integer` for non-numeric
    /// expressions.
    fn numeric(&self, expr: &Expr) -> Numeric {
        match (self.type_of(expr), literal::constant_value(expr), expr) {
            (Some(ColumnType::Decimal { .. } | ColumnType::Numeric { .. }), ..)
            | (_, Some(Ok(Value::Decimal(_))), _) => Numeric::Decimal,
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

    fn compare(&mut self, left: &Expr, right: &Expr, step: Step) -> Result<TypeClass> {
        let (of_left, of_right) = (self.type_of(left), self.type_of(right));
        let classes = (self.expr(left, of_right)?, self.expr(right, of_left)?);
        let fits = match classes {
            (TypeClass::Null, _) | (_, TypeClass::Null) => true,
            (TypeClass::Date, TypeClass::Timestamp) | (TypeClass::Timestamp, TypeClass::Date) => true,
            (left, right) => left == right,
        };
        if !fits {
            let (a, b) = (name_of(classes.0), name_of(classes.1));
            let message = format!("{left} and {right} cannot be compared: {a} and {b} are incompatible");
            return Err(Error::new(Code::WrongType, message));
        }
        self.push(step, TypeClass::Boolean)
    }

    fn function(&mut self, expr: &Expr, function: &sqlparser::ast::Function) -> Result<TypeClass> {
        let is_plain = function.filter.is_none() && function.over.is_none() && function.within_group.is_empty();
        let (true, Some(args)) = (is_plain, plain_arguments(function)) else { return Err(self.unsupported(expr)) };
        let name = function.name.to_string().to_lowercase();
        let one = |compiler: &mut Self, class: TypeClass, step: Step, answer: TypeClass| {
            compiler.expect_class(args[0], class)?;
            compiler.push(step, answer)
        };
        match (name.as_str(), args.len()) {
            ("length" | "char_length" | "character_length", 1) => {
                one(self, TypeClass::Text, Step::Characters, TypeClass::Number)
            }
            ("octet_length", 1) => {
                self.expr(args[0], None)?;
                self.push(Step::Octets, TypeClass::Number)
            }
            ("lower", 1) => one(self, TypeClass::Text, Step::Lower, TypeClass::Text),
            ("upper", 1) => one(self, TypeClass::Text, Step::Upper, TypeClass::Text),
            ("trim" | "btrim", 1) => one(self, TypeClass::Text, Step::Trim, TypeClass::Text),
            ("abs", 1) => one(self, TypeClass::Number, Step::Absolute, TypeClass::Number),
            ("coalesce", 1..) => self.coalesce(&args),
            (AS_NUMERIC, 2) if self.scope.context == ExprContext::Procedure => {
                self.expr(args[0], None)?;
                self.push(Step::ToDecimal, TypeClass::Number)
            }
            (TRIM_PADDING, 1) if self.scope.context == ExprContext::Procedure => {
                let step = Step::Convert { from: Some(ColumnType::Char { length: 1 }), to: ColumnType::Text };
                one(self, TypeClass::Text, step, TypeClass::Text)
            }
            ("now" | "current_timestamp" | "transaction_timestamp" | "statement_timestamp", 0) => {
                self.push_volatile(Step::Now, TypeClass::Timestamp)
            }
            ("localtimestamp", 0) => self.now_as(ColumnType::Timestamp, TypeClass::Timestamp),
            ("current_date", 0) => self.now_as(ColumnType::Date, TypeClass::Date),
            ("gen_random_uuid" | "uuid", 0) => self.push_volatile(Step::NewUuid, TypeClass::Uuid),
            _ => Err(self.unsupported(expr)),
        }
    }

    fn coalesce(&mut self, args: &[&Expr]) -> Result<TypeClass> {
        let mut class = TypeClass::Null;
        for (at, arg) in args.iter().enumerate() {
            let found = self.expr(arg, args.iter().find_map(|arg| self.type_of(arg)))?;
            if class != TypeClass::Null && found != TypeClass::Null && found != class {
                let (a, b) = (name_of(class), name_of(found));
                return Err(Error::new(Code::WrongType, format!("coalesce: {a} and {b} are incompatible")));
            }
            class = if class == TypeClass::Null { found } else { class };
            if at > 0 {
                self.push(Step::Coalesce, class)?;
            }
        }
        // Convert to a float, so that an integer argument does not lead to integer division.
        if self.widest(args) == Numeric::Float && args.iter().any(|arg| self.numeric(arg) != Numeric::Float) {
            return self.push(Step::Cast(ColumnType::Double), class);
        }
        Ok(class)
    }

    fn unsupported(&self, expr: &Expr) -> Error {
        Error::new(Code::Unsupported, format!("\"{expr}\" is not supported {}", self.scope.place())).with_hint(
            "until all instances are upgraded, use only columns, literals, comparisons, AND, OR, NOT, IS NULL, IN, \
             BETWEEN, LIKE, arithmetic, ||, CAST, length, lower, upper, trim, abs and coalesce; in defaults also \
             current_timestamp, current_date and gen_random_uuid()",
        )
    }

    fn now_as(&mut self, ty: ColumnType, class: TypeClass) -> Result<TypeClass> {
        self.push_volatile(Step::Now, class)?;
        self.push(Step::Cast(ty), class)
    }

    /// Appends a non-deterministic step.
    fn push_volatile(&mut self, step: Step, class: TypeClass) -> Result<TypeClass> {
        self.scope.check_volatile()?;
        self.push(step, class)
    }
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
