//! Prints an expression as PostgreSQL does: each operator in parentheses, unless the text is pretty, and with the casts
//! that PostgreSQL would add. All functions return None for a form that they do not know.

use super::names::NamePrinter;
use model::{Table, Value};
use pgcatalog::constant_text;
use pgcatalog::names::identifier;
use postgres::types::Type;
use sql_syntax::types::{column_type, spelling};
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, UnaryOperator,
};

const DEPTH_MAX: usize = 64;
const DISTINCT: &str = "IS DISTINCT FROM";
/// The numeric types. Each is implicitly converted to the later ones.
const NUMBERS: [Type; 6] = [Type::INT2, Type::INT4, Type::INT8, Type::NUMERIC, Type::FLOAT4, Type::FLOAT8];
/// Functions that are written as keywords.
const KEYWORDS: [&str; 5] = ["current_date", "current_time", "current_timestamp", "localtime", "localtimestamp"];
/// Functions of strings, with the type of their result.
const OF_TEXT: [(&str, Type); 2] =
    [("btrim lower ltrim md5 rtrim upper", Type::TEXT), ("char_length length octet_length", Type::INT4)];

/// The precedence of operators, from the loosest to the tightest.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Precedence {
    Or,
    And,
    Not,
    Comparison,
    Sum,
    Product,
    Atom,
}

#[derive(Clone)]
struct Printed {
    /// For a string literal that has no type yet, its value.
    text: String,
    /// `UNKNOWN` for such a literal, and `UNSPECIFIED` if the type is not inferred.
    ty: Type,
    precedence: Precedence,
}

fn atom(text: String, ty: Type) -> Printed {
    Printed { text, ty, precedence: Precedence::Atom }
}

pub struct Printer<'a> {
    /// The visible tables, each under its alias.
    pub tables: Vec<(String, &'a Table)>,
    /// Whether columns are printed with their tables.
    pub is_qualified: bool,
    pub is_pretty: bool,
    pub names: NamePrinter<'a>,
}

impl Printer<'_> {
    pub fn print(&self, expr: &Expr) -> Option<String> {
        Some(self.typed(self.expr(expr, 0)?).text)
    }

    fn expr(&self, expr: &Expr, depth: usize) -> Option<Printed> {
        let inner = |expr: &Expr| self.expr(expr, Some(depth + 1).filter(|depth| *depth <= DEPTH_MAX)?);
        if let Some(value) =
            literal::constant_value(expr).filter(|_| !matches!(expr, Expr::TypedString(_) | Expr::Nested(_)))
        {
            return printed_constant(value.ok()?);
        }
        let test = |operand: &Expr, words: &str| {
            let operand = self.operand(self.typed(inner(operand)?), Precedence::Sum);
            Some(self.operator(format!("{operand} {words}"), Type::BOOL, Precedence::Comparison))
        };
        match expr {
            Expr::Nested(nested) => inner(nested),
            Expr::Identifier(name) => self.column(None, name),
            Expr::CompoundIdentifier(parts) if parts.len() == 2 => self.column(Some(&parts[0]), &parts[1]),
            Expr::IsNull(operand) => test(operand, "IS NULL"),
            Expr::IsNotNull(operand) => test(operand, "IS NOT NULL"),
            Expr::IsDistinctFrom(left, right) => self.binary(inner(left)?, DISTINCT, inner(right)?),
            Expr::IsNotDistinctFrom(left, right) => {
                let operand = self.binary(inner(left)?, DISTINCT, inner(right)?)?.text;
                Some(self.operator(format!("NOT {operand}"), Type::BOOL, Precedence::Not))
            }
            Expr::QualifiedWildcard(name, _) if name.0.len() == 1 => {
                Some(atom(format!("{}.*", identifier(&fold_case(name.0[0].as_ident()?).text)), Type::RECORD))
            }
            Expr::UnaryOp { op: UnaryOperator::Not, expr } => {
                let operand = self.operand(inner(expr)?, Precedence::Not);
                Some(self.operator(format!("NOT {operand}"), Type::BOOL, Precedence::Not))
            }
            Expr::BinaryOp { op: op @ (BinaryOperator::And | BinaryOperator::Or), .. } => {
                // PostgreSQL parses a chain of AND or of OR as one node, and prints it without inner parentheses.
                let (mut rest, mut operands) = (vec![expr], Vec::new());
                while let Some(next) = rest.pop() {
                    match next {
                        Expr::BinaryOp { left, op: own, right } if own == op => rest.extend([&**right, &**left]),
                        operand => operands.push(inner(operand)?),
                    }
                }
                Some(self.chain(operands, *op == BinaryOperator::And))
            }
            Expr::BinaryOp { left, op, right } => self.binary(inner(left)?, &op.to_string(), inner(right)?),
            Expr::Like { negated, any: false, expr, pattern, escape_char: None } => {
                self.binary(inner(expr)?, if *negated { "!~~" } else { "~~" }, inner(pattern)?)
            }
            Expr::Between { expr, negated, low, high } => {
                let (value, [above, below]) = (inner(expr)?, if *negated { ["<", ">"] } else { [">=", "<="] });
                let bounds =
                    [self.binary(value.clone(), above, inner(low)?)?, self.binary(value, below, inner(high)?)?];
                Some(self.chain(bounds.into(), !negated))
            }
            Expr::InList { expr, list, negated } => {
                self.membership(inner(expr)?, list.iter().map(inner).collect::<Option<_>>()?, *negated)
            }
            Expr::Cast { expr, data_type, .. } => {
                let (ty, modifier) = Type::of_spelling(column_type(data_type).ok()?, spelling(data_type));
                let converted = self.converted(inner(expr)?, ty);
                (modifier < 0 && !ty.is_array() && !matches!(ty, Type::INTERVAL | Type::BIT)).then_some(converted)
            }
            Expr::Function(call) => self.call(call, &inner),
            _ => None,
        }
    }

    fn column(&self, table: Option<&Ident>, name: &Ident) -> Option<Printed> {
        let (table, name) = (table.map(|table| fold_case(table).text), fold_case(name).text);
        let mut visible = self.tables.iter().filter(|(alias, _)| table.as_ref().is_none_or(|table| table == alias));
        let (alias, column) =
            visible.find_map(|(alias, table)| Some((alias, &table.columns[table.column_position(&name)?])))?;
        let prefix = if self.is_qualified { identifier(alias) + "." } else { String::new() };
        Some(atom(prefix + &identifier(&name), Type::of_declared(column).0))
            .filter(|it| !it.ty.is_user_defined() && !it.ty.is_array())
    }

    fn call(&self, call: &Function, inner: &dyn Fn(&Expr) -> Option<Printed>) -> Option<Printed> {
        let name = fold_case(call.name.0.last()?.as_ident()?).text;
        let list = match &call.args {
            FunctionArguments::None if KEYWORDS.contains(&name.as_str()) => {
                return Some(atom(name.to_uppercase(), Type::UNSPECIFIED));
            }
            FunctionArguments::List(list) if list.clauses.is_empty() && list.duplicate_treatment.is_none() => {
                &list.args
            }
            _ => return None,
        };
        if call.over.is_some() || call.filter.is_some() || !call.within_group.is_empty() {
            return None;
        }
        let of_text = OF_TEXT.iter().find(|(names, _)| names.split(' ').any(|known| known == name));
        let argument = |arg: &FunctionArg| match arg {
            FunctionArg::Unnamed(FunctionArgExpr::Wildcard) => Some("*".to_owned()),
            FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(match inner(value)? {
                value if value.ty == Type::VARCHAR && of_text.is_some() => self.converted(value, Type::TEXT).text,
                // The type of a literal depends on the function.
                value if value.ty == Type::UNKNOWN && of_text.is_none() => return None,
                value => self.typed(value).text,
            }),
            _ => None,
        };
        let arguments = list.iter().map(argument).collect::<Option<Vec<_>>>()?.join(", ");
        // In a stored query, only the users' functions have a schema.
        let name = if call.name.0.len() > 1 {
            self.names.print_function(&name)
        } else if ["coalesce", "greatest", "least", "nullif"].iter().chain(&KEYWORDS).any(|known| *known == name) {
            name.to_uppercase()
        } else {
            name
        };
        Some(atom(format!("{name}({arguments})"), of_text.map_or(Type::UNSPECIFIED, |(_, ty)| *ty)))
    }

    fn binary(&self, left: Printed, sign: &str, right: Printed) -> Option<Printed> {
        let precedence = match sign {
            "=" | "<>" | "<" | "<=" | ">" | ">=" | "~" | "!~" | "~~" | "!~~" | "||" | DISTINCT => {
                Precedence::Comparison
            }
            // Its right operand is a key or an index, not another JSONB.
            "-" if left.ty == Type::JSONB => return None,
            "+" | "-" => Precedence::Sum,
            "*" | "/" | "%" => Precedence::Product,
            _ => return None,
        };
        let type_of = |own: &Printed, other: &Printed| match (own.ty, sign, other.ty) {
            (Type::UNKNOWN, "||", Type::JSONB) if !model::json::is_json(&own.text) => Some(Type::TEXT),
            _ => operand_type(own.ty, sign, other.ty),
        };
        let (own, other) = (type_of(&left, &right)?, type_of(&right, &left)?);
        let (left, right) = (self.converted(left, own), self.converted(right, other));
        let (ty, for_left, for_right) = match precedence {
            Precedence::Comparison if sign == "||" => {
                (concatenated_type(own, other), Precedence::Atom, Precedence::Atom)
            }
            Precedence::Comparison => (Type::BOOL, Precedence::Atom, Precedence::Atom),
            Precedence::Sum if sign == "-" => (difference_type(own, other), Precedence::Sum, Precedence::Product),
            Precedence::Sum => (wider(own, other), Precedence::Sum, Precedence::Product),
            _ => (wider(own, other), Precedence::Product, Precedence::Atom),
        };
        let (left, right) = (self.operand(left, for_left), self.operand(right, for_right));
        Some(self.operator(format!("{left} {sign} {right}"), ty, precedence))
    }

    /// PostgreSQL keeps an IN list as ANY or ALL of an array.
    fn membership(&self, value: Printed, mut items: Vec<Printed>, is_negated: bool) -> Option<Printed> {
        if items.len() == 1 {
            return self.binary(value, if is_negated { "<>" } else { "=" }, items.pop()?);
        }
        let typed = items.iter().filter(|item| item.ty != Type::UNKNOWN);
        let element = Some(typed.fold(value.ty, |ty, item| wider(ty, item.ty))).filter(|ty| ty.info().is_some())?;
        let is_integer = |ty: Type| NUMBERS[..3].contains(&ty);
        let element = if element == Type::UNKNOWN { Type::TEXT } else { element };
        let items: Vec<String> = items.into_iter().map(|item| self.converted(item, element).text).collect();
        let mut array = atom(format!("ARRAY[{}]", items.join(", ")), Type::ANYARRAY);
        let compared = if element == Type::VARCHAR {
            Type::TEXT
        } else if is_integer(element) {
            value.ty
        } else {
            element
        };
        if element == Type::VARCHAR {
            array = self.converted(array, Type::TEXT_ARRAY);
        }
        let value = self.operand(self.converted(value, compared), Precedence::Atom);
        let quantifier = if is_negated { "<> ALL" } else { "= ANY" };
        let text =
            self.operator(format!("{value} {quantifier} ({})", array.text), Type::BOOL, Precedence::Comparison).text;
        // Even the pretty form has this comparison in parentheses within AND and OR.
        Some(Printed { text, ty: Type::BOOL, precedence: Precedence::Or })
    }

    fn chain(&self, operands: Vec<Printed>, is_and: bool) -> Printed {
        let (word, precedence) = if is_and { (" AND ", Precedence::And) } else { (" OR ", Precedence::Or) };
        let operands: Vec<String> = operands.into_iter().map(|operand| self.operand(operand, precedence)).collect();
        self.operator(operands.join(word), Type::BOOL, precedence)
    }

    fn operator(&self, text: String, ty: Type, precedence: Precedence) -> Printed {
        Printed { text: if self.is_pretty { text } else { format!("({text})") }, ty, precedence }
    }

    /// In a pretty text, puts an operand in parentheses if it binds less tightly than its place needs.
    fn operand(&self, operand: Printed, needed: Precedence) -> String {
        let operand = self.typed(operand);
        if self.is_pretty && operand.precedence < needed { format!("({})", operand.text) } else { operand.text }
    }

    /// Makes a string literal text if it has no type yet.
    fn typed(&self, value: Printed) -> Printed {
        if value.ty == Type::UNKNOWN { self.converted(value, Type::TEXT) } else { value }
    }

    fn converted(&self, value: Printed, to: Type) -> Printed {
        match value.ty {
            Type::UNKNOWN => atom(constant_text(&Value::Text(value.text), to), to),
            ty if ty == to => value,
            _ if self.is_pretty => atom(format!("{}::{to}", self.operand(value, Precedence::Atom)), to),
            _ => atom(format!("({})::{to}", value.text), to),
        }
    }
}

fn printed_constant(value: Value) -> Option<Printed> {
    let ty = match value {
        Value::Text(text) => return Some(atom(text, Type::UNKNOWN)),
        Value::Boolean(_) => Type::BOOL,
        Value::Integer(number) if i32::try_from(number).is_ok() => Type::INT4,
        Value::Integer(_) => Type::INT8,
        // `1e3` would be read back as an integer.
        Value::Decimal(number) if number.scale == 0 && i64::try_from(number.unscaled).is_ok() => return None,
        Value::Decimal(_) => Type::NUMERIC,
        _ => return None,
    };
    Some(atom(constant_text(&value, ty), ty))
}

/// The common type of two numbers; otherwise their type if it is the same.
fn wider(first: Type, second: Type) -> Type {
    let rank = |ty: Type| NUMBERS.iter().position(|known| *known == ty);
    match rank(first).zip(rank(second)) {
        Some((first, second)) => NUMBERS[first.max(second)],
        None if first == second => first,
        None => Type::UNSPECIFIED,
    }
}

/// The result of `-`.
fn difference_type(left: Type, right: Type) -> Type {
    match wider(left, right) {
        Type::TIME | Type::TIMESTAMP | Type::TIMESTAMPTZ => Type::INTERVAL,
        Type::DATE => Type::INT4,
        Type::INET => Type::INT8,
        other => other,
    }
}

/// The result of `||`.
fn concatenated_type(left: Type, right: Type) -> Type {
    match (left, right) {
        (Type::TEXT, _) | (_, Type::TEXT) | (Type::BPCHAR, Type::BPCHAR) => Type::TEXT,
        _ => wider(left, right),
    }
}

/// The type to which an operator converts one operand, given the type of the other.
fn operand_type(own: Type, sign: &str, other: Type) -> Option<Type> {
    let is_exact = |ty: Type| NUMBERS[..4].contains(&ty);
    Some(match (own, other) {
        (Type::UNKNOWN, Type::UNSPECIFIED) => return None,
        (Type::UNKNOWN, Type::UNKNOWN | Type::VARCHAR) | (Type::VARCHAR, _) => Type::TEXT,
        (Type::UNKNOWN, other) => match sign {
            "||" | "~" | "!~" | "~~" | "!~~" => match other {
                // `'01'::bit` would keep one bit.
                Type::BIT | Type::VARBIT => return None,
                // The result is a string here, which a cast of the literal would make bytes.
                Type::BYTEA if sign == "||" => return None,
                Type::BYTEA | Type::JSONB => other,
                _ => Type::TEXT,
            },
            // In `moment + '1 day'` and `span * '2'`, the operands have different types.
            "+" | "-" | "*" | "/" | "%" if !NUMBERS.contains(&other) => return None,
            _ => other,
        },
        (own, Type::NUMERIC) if is_exact(own) => Type::NUMERIC,
        (own, Type::FLOAT4 | Type::FLOAT8) if is_exact(own) => Type::FLOAT8,
        (own, _) => own,
    })
}
