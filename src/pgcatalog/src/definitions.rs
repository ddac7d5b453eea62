//! The SQL text of defaults, constraints and routines, as PostgreSQL prints it. ORMs parse these texts.

use crate::names::{identifier, quote_literal};
use crate::objects::{self, Class, ClassKind, Constraint, ConstraintKind};
use crate::snapshot::Catalog;
use model::routine::{BodyForm, ParallelSafety, Parameter, ParameterMode, Returns, RoutineKind, Volatility};
use model::{
    Column, ColumnType, CompiledExpression, Deferral, ForeignKey, Generated, ReferentialAction, Routine, Table, Value,
};
use postgres::oids;
use postgres::split::Statements;
use postgres::types::Type;
use postgres::variables::split_names;

/// The form of a printed definition, which the argument `pretty` of PostgreSQL's `pg_get_*` functions chooses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TextForm {
    /// With all parentheses, as dumps need it.
    Plain,
    /// With fewer parentheses, for people to read.
    Pretty,
}

/// Whether a list of a routine's parameters shows their default values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Defaults {
    Shown,
    Omitted,
}

/// Prints a constant. A number has the type that its literal would have; other values have the type `ty`.
pub fn constant_text(value: &Value, ty: Type) -> String {
    let typed = |text: &str, ty: Type| match ty {
        // The cast is left out, because the name of a user's type needs the catalog.
        ty if ty.is_user_defined() => quote_literal(text),
        // `character` alone would mean a length of 1.
        Type::BPCHAR => format!("{}::bpchar", quote_literal(text.trim_end_matches(' '))),
        // So would `bit`.
        Type::BIT | Type::BIT_ARRAY => format!("{}::{}", quote_literal(text), ty.format(postgres::types::NO_MODIFIER)),
        ty => format!("{}::{ty}", quote_literal(text)),
    };
    let number = |digits: &str| match (digits.parse::<i32>(), digits.parse::<i64>()) {
        (Ok(0..), _) => digits.to_owned(),
        (Ok(_), _) => typed(digits, Type::INT4),
        (_, Ok(_)) => typed(digits, Type::INT8),
        _ if digits.contains('.') && !digits.starts_with('-') => digits.to_owned(),
        _ => typed(digits, Type::NUMERIC),
    };
    match value {
        Value::Null | Value::Boolean(_) => value.to_string(),
        Value::Double(float) if !float.is_finite() => typed(&float.to_string().replace("inf", "Infinity"), ty),
        Value::Double(float) if ty == Type::FLOAT4 => number(&(*float as f32).to_string()),
        Value::Integer(_) | Value::Double(_) | Value::Decimal(_) => number(&value.to_string()),
        Value::Text(text) => typed(text, ty),
        Value::Array(items) => typed(&model::array::to_text(items, ty == Type::FLOAT4_ARRAY), ty),
        Value::Bytes(bytes) => {
            typed(&bytes.iter().fold("\\x".to_owned(), |hex, byte| hex + &format!("{byte:02x}")), ty)
        }
        other => typed(&other.to_string(), ty),
    }
}

pub fn column_list(table: &Table, positions: &[usize]) -> String {
    positions.iter().map(|at| identifier(&table.columns[*at].name)).collect::<Vec<_>>().join(", ")
}

/// The words of an action, and its letter in `pg_constraint`.
pub fn referential_action_spelling(action: ReferentialAction) -> (&'static str, char) {
    match action {
        ReferentialAction::NoAction => ("NO ACTION", 'a'),
        ReferentialAction::Restrict => ("RESTRICT", 'r'),
        ReferentialAction::Cascade => ("CASCADE", 'c'),
        ReferentialAction::SetNull => ("SET NULL", 'n'),
        ReferentialAction::SetDefault => ("SET DEFAULT", 'd'),
    }
}

/// The stored positions of the columns that ON DELETE sets, if it lists any.
pub fn columns_set_on_delete(key: &ForeignKey) -> Option<Vec<usize>> {
    (!key.delete_set_parts.is_empty()).then(|| key.delete_set_parts.iter().map(|part| key.columns[*part]).collect())
}

pub fn foreign_key_text(table: &Table, key: &ForeignKey, parent: &Table, parent_name: &str) -> String {
    let (own, referenced) = (column_list(table, &key.columns), column_list(parent, &key.parent_columns));
    let on = |event: &str, what| {
        (what != ReferentialAction::NoAction).then(|| format!("ON {event} {}", referential_action_spelling(what).0))
    };
    let clauses = [
        Some(format!("FOREIGN KEY ({own}) REFERENCES {parent_name}({referenced})")),
        key.is_match_full.then(|| "MATCH FULL".to_owned()),
        on("UPDATE", key.on_update),
        on("DELETE", key.on_delete),
        columns_set_on_delete(key).map(|columns| format!("({})", column_list(table, &columns))),
        (key.deferral != Deferral::NotDeferrable).then(|| "DEFERRABLE".to_owned()),
        (key.deferral == Deferral::InitiallyDeferred).then(|| "INITIALLY DEFERRED".to_owned()),
        (!key.is_valid).then(|| "NOT VALID".to_owned()),
    ];
    clauses.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

impl Catalog {
    /// Prints a stored default. A decimal has been given its column's scale, which its literal rarely had.
    pub(crate) fn stored_default_text(&self, value: &Value, ty: Type) -> String {
        match value {
            Value::Decimal(decimal) => {
                let shortest =
                    (0..decimal.scale).find_map(|scale| decimal.rescaled(scale).filter(|short| short == decimal));
                constant_text(&Value::Decimal(shortest.unwrap_or(*decimal)), ty)
            }
            value if ty.is_user_defined() => format!("{}::{}", constant_text(value, ty), self.sql_name(ty)),
            value => constant_text(value, ty),
        }
    }

    pub(crate) fn expression_text(&self, table: &Table, program: &CompiledExpression, form: TextForm) -> String {
        self.sql.print_expression(&program.text, table, form == TextForm::Pretty, self.qualifies_names)
    }

    pub(crate) fn text_with_schemas(&self, text: &str) -> String {
        self.sql.print_with_schemas(text, self.qualifies_names)
    }

    pub(crate) fn default_text(&self, table: &Table, column: &Column, form: TextForm) -> Option<String> {
        let next_of = |sequence: &str| format!("nextval({}::regclass)", quote_literal(&self.public_name(sequence)));
        if let Some(program) = column.generation_expression() {
            return Some(self.expression_text(table, program, form));
        }
        if let Some(text) = column.default_text.as_ref().filter(|_| column.default.is_some()) {
            return Some(self.sql.print_expression(text, table, form == TextForm::Pretty, self.qualifies_names));
        }
        match column.generated.as_ref() {
            _ if !objects::has_default(column) => None,
            None if column.ty == model::ColumnType::NUMERIC => {
                column.default.as_ref().map(|it| constant_text(it, Type::NUMERIC))
            }
            None => column.default.as_ref().map(|value| self.stored_default_text(value, Type::of_declared(column).0)),
            Some(Generated::Computed(program)) => Some(self.expression_text(table, program, form)),
            Some(Generated::NextOf { name, .. }) => Some(next_of(name)),
            Some(Generated::Identity { sequence, .. }) => {
                Some(next_of(&self.class(oids::of_sequence(sequence.id))?.stored_name()))
            }
        }
    }

    /// The condition of the CHECK constraint at a position in `Table::checks`.
    pub(crate) fn check_text(&self, table: &Table, at: usize, form: TextForm) -> String {
        self.expression_text(table, &table.checks[at].program, form)
    }

    /// The query of a user's view.
    pub(crate) fn view_text(&self, class: &Class, form: TextForm) -> Option<String> {
        let ClassKind::View(view, _) = &class.kind else { return None };
        Some(self.sql.print_view(view, form == TextForm::Pretty, self.qualifies_names) + ";")
    }

    pub(crate) fn constraint_text(&self, constraint: &Constraint, form: TextForm) -> String {
        let table = &constraint.table;
        match &constraint.kind {
            ConstraintKind::Key(key) if key.is_primary => format!("PRIMARY KEY ({})", column_list(table, &key.columns)),
            ConstraintKind::Key(key) => format!("UNIQUE ({})", column_list(table, &key.columns)),
            ConstraintKind::Check(at) => format!("CHECK ({})", self.check_text(table, *at, form)),
            ConstraintKind::Foreign(key, parent) => {
                foreign_key_text(table, key, parent, &self.public_name(&parent.name))
            }
        }
    }
}

/// The type of a routine's parameter or result. PostgreSQL keeps no modifiers there.
pub fn type_without_modifier(ty: ColumnType) -> Type {
    Type::of_column(ty).0
}

pub fn parameter_default(catalog: &Catalog, routine: &Routine, parameter: &Parameter) -> Option<String> {
    let ty = type_without_modifier(parameter.ty);
    let constant = |value: &Value| match value {
        _ if parameter.row_type.is_some() => value.to_string(),
        Value::Decimal(_) if routine.has_exact_defaults() => constant_text(value, ty),
        _ => catalog.stored_default_text(value, ty),
    };
    let computed = || parameter.default_expression.as_deref().map(|text| catalog.text_with_schemas(text));
    parameter.default.as_ref().map(constant).or_else(computed)
}

pub fn parameters_text(catalog: &Catalog, routine: &Routine, defaults: Defaults) -> String {
    let text = |parameter: &Parameter| {
        let shows_mode = routine.kind == RoutineKind::Procedure || parameter.mode != ParameterMode::In;
        let mode = if shows_mode { format!("{} ", parameter.mode.keyword()) } else { String::new() };
        let name = if parameter.is_named() { identifier(&parameter.name) + " " } else { String::new() };
        let default = parameter_default(catalog, routine, parameter)
            .filter(|_| defaults == Defaults::Shown)
            .map(|value| format!(" DEFAULT {value}"));
        let ty = match &parameter.row_type {
            Some(table) => catalog.public_name(table),
            None => catalog.sql_name(parameter_type(catalog, parameter)),
        };
        format!("{mode}{name}{ty}{}", default.unwrap_or_default())
    };
    routine.parameters.iter().map(text).collect::<Vec<_>>().join(", ")
}

/// The types by which PostgreSQL identifies a routine among those of its name.
pub fn input_types(catalog: &Catalog, routine: &Routine) -> Vec<Type> {
    routine.inputs().map(|input| parameter_type(catalog, input)).collect()
}

pub fn parameter_type(catalog: &Catalog, parameter: &Parameter) -> Type {
    match (&parameter.row_type, &parameter.declared) {
        (Some(table), _) => row_type(catalog, table),
        (None, Some(declared)) => Type::of_signature(declared),
        (None, None) => type_without_modifier(parameter.ty),
    }
}

/// The type of a column of a routine's result, whose values are held as `ty`.
pub fn result_column_type(routine: &Routine, column: usize, ty: ColumnType) -> Type {
    routine.declared_result(column).map_or_else(|| type_without_modifier(ty), Type::of_signature)
}

pub fn row_type(catalog: &Catalog, table: &str) -> Type {
    let table = catalog.state.schema.tables.get(table);
    table.map_or(Type::RECORD, |table| Type(oids::of_row_types(oids::of_table(table)).0))
}

pub fn result_type(catalog: &Catalog, routine: &Routine) -> Type {
    match (&routine.returns, routine.table_columns()) {
        (Returns::Nothing, _) if routine.outputs().next().is_none() => Type::VOID,
        (Returns::Value(ty) | Returns::Values(ty), _) | (_, [(_, ty)]) => result_column_type(routine, 0, *ty),
        (Returns::RowOf { relation, .. }, _) => row_type(catalog, relation),
        (Returns::Trigger, _) => Type::TRIGGER,
        _ => Type::RECORD,
    }
}

/// The text after RETURNS, if the routine has the clause.
pub fn returns_text(catalog: &Catalog, routine: &Routine) -> Option<String> {
    let column = |(at, (name, ty)): (usize, &(String, ColumnType))| {
        format!("{} {}", identifier(name), catalog.sql_name(result_column_type(routine, at, *ty)))
    };
    let set_of = if routine.returns.is_set() { "SETOF " } else { "" };
    match &routine.returns {
        Returns::Nothing if routine.kind == RoutineKind::Procedure => None,
        Returns::Rows(columns) => {
            Some(format!("TABLE({})", columns.iter().enumerate().map(column).collect::<Vec<_>>().join(", ")))
        }
        Returns::RowOf { relation, .. } => Some(format!("{set_of}{}", catalog.public_name(relation))),
        _ => Some(format!("{set_of}{}", catalog.sql_name(result_type(catalog, routine)))),
    }
}

/// The SET clause of a run-time parameter. Each name of a list is a string of its own.
fn setting_text(name: &str, value: &str) -> String {
    let items = (name == "search_path").then(|| split_names(value)).flatten().filter(|names| !names.is_empty());
    let items: Vec<String> =
        items.unwrap_or_else(|| vec![value.to_owned()]).iter().map(|it| quote_literal(it)).collect();
    format!(" SET {} TO {}", identifier(name), items.join(", "))
}

/// The body of a routine in the standard's syntax; None if it was written in quotes.
pub fn standard_body_text(routine: &Routine) -> Option<String> {
    let line = |(_, statement): (usize, &str)| {
        let statement = statement.trim_end();
        let may_end_in_comment = statement.lines().last().is_some_and(|last| last.contains("--"));
        format!(" {statement}{};\n", if may_end_in_comment { "\n" } else { "" })
    };
    let text = || format!("BEGIN ATOMIC\n{}END", Statements::new(&routine.body).map(line).collect::<String>());
    (routine.body_form == Some(BodyForm::Standard)).then(text)
}

/// The COST and the ROWS of a function that names none.
pub const DEFAULT_COST: f32 = 100.0;
pub const DEFAULT_ROWS: f32 = 1_000.0;

fn estimate_text(attribute: &str, value: Option<f32>, default: f32) -> String {
    value.filter(|value| *value != default).map_or_else(String::new, |value| format!(" {attribute} {value}"))
}

/// The statement that creates the routine.
pub fn create_routine_text(catalog: &Catalog, routine: &Routine) -> String {
    let (name, kind) = (catalog.qualified_name(routine.sql_name()), routine.kind.to_string());
    let mut tag = format!("${kind}");
    while routine.body.contains(&tag) {
        tag.push('x');
    }
    let place = routine.place.as_ref().map(|place| {
        let key: Vec<String> = place.parameters.iter().map(|name| identifier(name)).collect();
        format!(" ON TABLE {} ({})", identifier(&place.table), key.join(", "))
    });
    let attributes = [
        (routine.volatility == Some(Volatility::Immutable), " IMMUTABLE"),
        (routine.volatility == Some(Volatility::Stable), " STABLE"),
        (routine.planner.parallel == Some(ParallelSafety::Safe), " PARALLEL SAFE"),
        (routine.planner.parallel == Some(ParallelSafety::Restricted), " PARALLEL RESTRICTED"),
        (routine.is_strict, " STRICT"),
        (routine.as_owner, " SECURITY DEFINER"),
        (routine.planner.is_leakproof == Some(true), " LEAKPROOF"),
    ];
    let settings: Vec<String> = routine.settings.iter().map(|(name, value)| setting_text(name, value)).collect();
    let attributes: String = attributes.into_iter().filter_map(|(is_set, words)| is_set.then_some(words)).collect();
    let attributes = attributes
        + &estimate_text("COST", routine.planner.cost, DEFAULT_COST)
        + &estimate_text("ROWS", routine.planner.rows, DEFAULT_ROWS);
    let lines = [
        Some(format!(
            "CREATE OR REPLACE {} {name}({})",
            kind.to_uppercase(),
            parameters_text(catalog, routine, Defaults::Shown)
        )),
        returns_text(catalog, routine).map(|result| format!(" RETURNS {result}")),
        Some(format!(" LANGUAGE {}", routine.language.name())),
        Some(attributes).filter(|attributes| !attributes.is_empty()),
        (!settings.is_empty()).then(|| settings.join("\n")),
        place,
        standard_body_text(routine).or_else(|| Some(format!("AS {tag}${}{tag}$", routine.body))),
    ];
    lines.into_iter().flatten().map(|line| line + "\n").collect()
}
