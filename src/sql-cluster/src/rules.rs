//! All that the meaning of a scalar expression depends on, apart from its text and the types of its inputs.

use crate::Schema;
use model::expression::SqlExpression;
use model::rules::SqlRules;
use model::{Code, Error, Result};
use postgres::datetime::DateOrder;
use postgres::dialect::Dialect;
use zones::TimeZone;

/// The rules by which an expression is planned outside a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// None for the old rules: see `model::rules`.
    pub recorded: Option<SqlRules>,
    pub dialect: Dialect,
}

impl Rules {
    /// The rules of a session that has set nothing.
    pub fn new(recorded: Option<SqlRules>) -> Self {
        Self { recorded, dialect: Dialect::default() }
    }

    pub fn old() -> Self {
        Self::new(None)
    }

    /// The newest rules of the PostgreSQL port. With their `fallbacks`, they accept what any caller may write.
    pub fn newest() -> Self {
        Self::new(Some(SqlRules::FORMAT_23))
    }

    /// The rules of the caller's queries.
    pub fn of_query(schema: &dyn Schema) -> Self {
        let rules = match (schema.supports_format_17(), schema.supports_jsonb()) {
            _ if schema.uses_binder() && schema.supports_wide_numbers() => SqlRules::FORMAT_23,
            _ if schema.uses_binder() => SqlRules::FORMAT_22,
            (true, _) => SqlRules::FORMAT_17,
            (false, true) => SqlRules::FORMAT_11,
            (false, false) => SqlRules::FORMAT_10,
        };
        // The other settings change no value of an expression.
        let Dialect { time_zone, date_order, .. } = schema.dialect().unwrap_or_default();
        let dialect = Dialect { time_zone, date_order, ..Dialect::default() };
        Self { recorded: Some(SqlRules { is_postgres: schema.has_postgres_types(), ..rules }), dialect }
    }

    /// The rules of the caller's new definitions: the old ones, until all instances know others.
    pub fn of_definition(schema: &dyn Schema) -> Self {
        if schema.supports_format_17() { Self::of_query(schema) } else { Self::old() }
    }

    /// Errors: `InvalidStatement` if this instance does not know the expression's time zone.
    pub fn of_expression(expression: &SqlExpression) -> Result<Self> {
        let mut rules = Self::new(expression.rules());
        rules.dialect.date_order = expression.date_order.as_deref().and_then(DateOrder::of_style);
        let Some(name) = expression.time_zone() else { return Ok(rules) };
        TimeZone::parse(name).map(|zone| rules.in_zone(zone)).ok_or_else(|| {
            Error::new(Code::InvalidStatement, format!("time zone \"{name}\" of a table's definition is unknown"))
                .with_hint("install the same tzdata on all instances")
        })
    }

    pub fn in_zone(self, time_zone: TimeZone) -> Self {
        Self { dialect: Dialect { time_zone, ..self.dialect }, ..self }
    }

    pub fn uses_binder(self) -> bool {
        self.recorded.is_some_and(SqlRules::uses_binder)
    }

    pub fn uses_iproto_dialect(self) -> bool {
        self.recorded.is_some_and(|rules| rules.uses_binder() && !rules.is_postgres)
    }

    pub fn has_wide_numbers(self) -> bool {
        self.recorded.is_some_and(SqlRules::has_wide_numbers)
    }

    /// The rules of the same session before the binder.
    pub fn without_binder(self) -> Self {
        let earlier = SqlRules { is_postgres: !self.uses_iproto_dialect(), ..SqlRules::FORMAT_17 };
        if self.uses_binder() { Self { recorded: Some(earlier), ..self } } else { self }
    }

    /// The rules for a definition that these reject, in the order of preference. The dumps of earlier releases and the
    /// definitions of other protocols must load through the PostgreSQL port.
    pub fn fallbacks(self) -> impl Iterator<Item = Self> {
        let earlier = self.uses_binder().then(|| self.without_binder());
        let native = self.recorded.filter(|rules| rules.is_postgres).map(|_| Self::new(Some(SqlRules::FORMAT_17)));
        earlier.into_iter().chain(native).chain(self.recorded.map(|_| Self::old()))
    }
}
