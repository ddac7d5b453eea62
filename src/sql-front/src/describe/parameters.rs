//! The types of a statement's parameters, and the casts that make its execution use them.
//!
//! A parameter reaches the executors as MessagePack, and means the same as a literal of its value. So a date is just a
//! string there, and a small BIGINT is an INTEGER. Where that would change the result, the statement's text gets a
//! CAST. Where it would not, as in `day = $1`, the text stays the same, and so does the way in which it runs.

pub use super::casts::placeholder;
use super::rules::{InferredType, NOT_INFERRED, UNTYPED, is_integer, is_known, is_number};
use crate::params::substitute;
use crate::parse::Parsed;
use model::user_type::UserType;
use model::{Error, Result, Value};
use postgres::types::Type;
use sql_cluster::Schema;
use sql_syntax::UNNAMED_COLUMN;
use sql_syntax::dialect::PicodataDialect;
use sql_syntax::parts::quoted_text;
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{CastKind, Expr, Ident, Query, Select, SelectItem};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Location;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

pub struct Parameters {
    /// The type of each placeholder. That of CURRENT_USER follows those of the client.
    types: Vec<Type>,
    count: usize,
    /// The types that the client has declared beyond the last placeholder.
    unused: Vec<Type>,
    /// The placeholders that need a CAST, by their place in the text.
    casts: BTreeMap<Location, Type>,
    /// The quoted names of the enums that the client has declared. Without a CAST, their labels are ordered as text.
    enums: HashMap<Type, String>,
}

/// Whether a parameter of this type loses its type when its value is substituted as a literal.
fn is_lost(ty: Type) -> bool {
    use Type as T;
    matches!(ty, T::DATE | T::TIME | T::TIMESTAMP | T::TIMESTAMPTZ | T::INTERVAL)
        || matches!(ty, T::FLOAT4 | T::UUID | T::JSON | T::JSONB | T::INET | T::BIT | T::VARBIT)
        || ty.is_oid_alias()
        // A CAST would round the elements of a `numeric[]`.
        || ty.is_array() && ty != T::NUMERIC_ARRAY && !ty.is_user_defined()
}

/// Whether a literal is converted to a type implicitly, without a CAST, when it is used with a value of the other type.
fn is_implied(ty: Type, context: Type) -> bool {
    match (ty.element(), context.element()) {
        _ if ty.is_oid_alias() || ty == Type::INTERVAL => false,
        (Some(ty), Some(context)) => is_implied(ty, context),
        _ => {
            ty == context
                || is_number(ty) && is_number(context)
                || ty.is_string() && context.is_string() && is_known(context)
                || ty.column_type().is_some() && ty.column_type() == context.column_type()
        }
    }
}

/// Returns the quoted names of the enums among these types.
fn enum_names(types: &[Type], schema: &dyn Schema) -> HashMap<Type, String> {
    let catalog = if types.iter().any(|ty| ty.is_enum()) { schema.catalog() } else { None };
    let named = |ty: &Type| {
        let name = catalog.as_ref()?.user_type_name(*ty)?;
        // Another type of this name may come first in the search path.
        let prefix = if schema.has_plain_names() { "" } else { "public." };
        let is_enum = ty.is_enum() && matches!(schema.user_type(name), Some(UserType::Enum(_)));
        is_enum.then(|| (*ty, format!("{prefix}{}", quoted_text(name))))
    };
    types.iter().filter_map(named).collect()
}

impl Parameters {
    pub fn new(parsed: &Parsed, given: &[Type], schema: &dyn Schema) -> Self {
        let mut types: Vec<Type> = given.iter().map(|ty| if is_known(*ty) { *ty } else { UNTYPED }).collect();
        let count = parsed.params_count;
        let unused = types.split_off(count.min(given.len()));
        types.resize(count, UNTYPED);
        if parsed.uses_current_user {
            types.push(Type::NAME);
        }
        Self { types, count, unused, casts: BTreeMap::new(), enums: enum_names(given, schema) }
    }

    pub fn of_types(types: &[Type]) -> Self {
        Self {
            types: types.to_vec(),
            count: types.len(),
            unused: Vec::new(),
            casts: BTreeMap::new(),
            enums: HashMap::new(),
        }
    }

    pub fn types(&self) -> &[Type] {
        &self.types
    }

    /// Returns a type as a CAST names it.
    fn sql_name(&self, ty: Type) -> String {
        // A bare BIT has the length 1.
        if matches!(ty, Type::BIT | Type::BIT_ARRAY) {
            return ty.format(postgres::types::NO_MODIFIER);
        }
        self.enums.get(&ty).cloned().unwrap_or_else(|| ty.to_string())
    }

    /// Returns the type of a placeholder, which gets a CAST unless `infer_without_cast` follows. None for any other expression.
    pub fn visit(&mut self, expr: &Expr) -> Option<Type> {
        let (index, location) = placeholder(expr)?;
        let ty = self.types.get(index).copied().unwrap_or(NOT_INFERRED);
        if is_lost(ty) || self.enums.contains_key(&ty) {
            self.casts.insert(location, ty);
        }
        Some(ty)
    }

    /// Gives a type to an expression if it is a placeholder without one.
    pub fn infer(&mut self, expr: &Expr, ty: Type) {
        let unknown = placeholder(expr).and_then(|(index, _)| self.types.get_mut(index));
        if let Some(unknown) = unknown.filter(|known| **known == UNTYPED && is_known(ty)) {
            *unknown = ty;
        }
    }

    /// Like `infer`, for a place where the executors convert a literal to this type by themselves, so that it needs no
    /// CAST.
    pub fn infer_without_cast(&mut self, expr: &Expr, context: Type) {
        self.infer(expr, context);
        if let Some((_, location)) = placeholder(expr)
            && self.casts.get(&location).is_some_and(|ty| is_implied(*ty, context))
        {
            self.casts.remove(&location);
        }
    }

    /// Notes that an expression is the operand of a CAST, which makes another one to the same type unnecessary.
    pub fn cast(&mut self, expr: &Expr, target: Type) {
        self.infer(expr, target);
        if let Some((_, location)) = placeholder(expr).filter(|(index, _)| self.types.get(*index) == Some(&target)) {
            self.casts.remove(&location);
        }
    }

    /// Makes an operand of arithmetic keep its 64 bits, if it is a BIGINT parameter.
    pub fn cast_bigint_parameter(&mut self, expr: &Expr) {
        if let Some((_, location)) = placeholder(expr).filter(|(index, _)| self.types.get(*index) == Some(&Type::INT8))
        {
            self.casts.insert(location, Type::INT8);
        }
    }

    /// Gives a CAST to the type `to` to an expression, if it is a parameter of one of the types `from`.
    pub fn convert(&mut self, expr: &Expr, from: &[Type], to: Type) {
        if let Some((index, location)) = placeholder(expr)
            && self.types.get(index).is_some_and(|ty| from.contains(ty))
        {
            self.casts.insert(location, to);
        }
    }

    /// Gives a parameter a CAST to its own type, so that the execution chooses the same overload as the description. A
    /// string needs none, because a string literal prefers TEXT.
    pub fn keep_type(&mut self, expr: &Expr) {
        let Some((index, location)) = placeholder(expr) else { return };
        let has_name = |ty: &Type| ty.info().is_some() || self.enums.contains_key(ty);
        let ty = self.types.get(index).copied().filter(|ty| has_name(ty) && !ty.is_string());
        self.casts.extend(ty.map(|ty| (location, ty)));
    }

    /// Keeps a choice between values, such as `coalesce($1, 1)`, from becoming an integer when its parameter is NULL.
    pub fn cast_fractional_parameters(&mut self, values: &[&Expr], typed: &[InferredType]) {
        if typed.iter().any(|value| is_integer(value.ty)) {
            for value in values {
                self.convert(value, &[Type::FLOAT8], Type::FLOAT8);
                self.convert(value, &[Type::NUMERIC], Type::NUMERIC);
            }
        }
    }

    /// Gives the type `text` to the parameters that still have none, and forgets the casts, which depend on the types.
    pub fn default_to_text(&mut self) {
        self.types.iter_mut().filter(|ty| **ty == UNTYPED).for_each(|ty| *ty = Type::TEXT);
        self.casts.clear();
    }

    pub fn into_types(mut self) -> Vec<Type> {
        self.types.truncate(self.count);
        self.types.append(&mut self.unused);
        self.default_to_text();
        self.types
    }

    /// Returns the statement with its casts; None if it needs none.
    pub fn typed_text(&self, text: &str) -> Option<Arc<str>> {
        self.casts.first_key_value()?;
        let (mut typed, mut copied) = (String::new(), 0);
        let mut location = Location::new(1, 1);
        for (at, character) in text.char_indices() {
            if let ('$' | '?', Some(ty)) = (character, self.casts.get(&location)) {
                let end = at + 1 + text[at + 1..].bytes().take_while(u8::is_ascii_digit).count();
                let (before, name) = (&text[copied..at], &text[at..end]);
                typed += &match *ty {
                    // A CAST would round the value.
                    Type::NUMERIC => format!("{before} COALESCE({name}, CAST(NULL AS numeric(1,0)))"),
                    _ => format!("{before} CAST({name} AS {})", self.sql_name(*ty)),
                };
                copied = end;
            }
            location = match character {
                '\n' => Location::new(location.line + 1, 1),
                _ => Location::new(location.line, location.column + 1),
            };
        }
        Some((typed + &text[copied..]).into())
    }

    /// Replaces the placeholders with values of their types, so that the query can be planned.
    pub fn substitute_samples(&self, query: &mut Query) -> Result<()> {
        // Several clauses accept an integer only as a literal.
        let sample = |ty: &Type| if is_integer(*ty) || *ty == Type::OID { Value::Integer(1) } else { Value::Null };
        walk::change(query, &mut TypedNulls(self))?;
        substitute(query, &self.types.iter().map(sample).collect::<Vec<_>>());
        Ok(())
    }
}

/// Puts a CAST around each placeholder whose sample is NULL, unless it is a string.
struct TypedNulls<'p>(&'p Parameters);

impl RewritingVisitor for TypedNulls<'_> {
    /// The CAST must not give its name to a column.
    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) = item
                && placeholder(expr).is_some()
            {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: Ident::with_quote('"', UNNAMED_COLUMN) };
            }
        }
        Ok(())
    }

    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let (Expr::Value(_), Some((index, location))) = (&*expr, placeholder(expr)) else { return Ok(()) };
        let Some(&ty) = self.0.types.get(index) else { return Ok(()) };
        let is_plain = matches!(ty, Type::BOOL | Type::FLOAT8 | Type::NUMERIC | Type::BYTEA | Type::NUMERIC_ARRAY);
        if is_plain || is_lost(ty) || self.0.casts.contains_key(&location) {
            let parser = Parser::new(&PicodataDialect).try_with_sql(&self.0.sql_name(ty));
            let data_type = parser.and_then(|mut parser| parser.parse_data_type());
            let data_type = data_type.map_err(|error| Error::internal(format!("the type {ty}: {error}")))?;
            let operand = Box::new(expr.clone());
            *expr = Expr::Cast { kind: CastKind::Cast, expr: operand, data_type, array: false, format: None };
        }
        Ok(())
    }
}
