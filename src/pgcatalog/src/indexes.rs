//! Indexes as PostgreSQL describes them: access methods, operator classes, and the text of CREATE INDEX.

use crate::builtins;
use crate::definitions::{TextForm, column_list};
use crate::names::identifier;
use crate::objects::Key;
use crate::snapshot::Catalog;
use model::index::{IndexMethod, KeyOptions, KeyValue};
use model::{Code, ColumnType, Error, Result, sqlstate};
use postgres::types::Type;

/// The OID of an access method, and the name of its handler.
pub(crate) fn access_method(method: IndexMethod) -> (u32, &'static str) {
    match method {
        IndexMethod::Btree => (403, "bthandler"),
        IndexMethod::Hash => (405, "hashhandler"),
        IndexMethod::Gist => (783, "gisthandler"),
        IndexMethod::Gin => (2742, "ginhandler"),
        IndexMethod::Brin => (3580, "brinhandler"),
    }
}

pub(crate) struct OperatorClass {
    pub oid: u32,
    pub name: &'static str,
    pub method: IndexMethod,
    pub ty: Type,
    pub family: u32,
}

/// The operator classes that are not the default of their type.
pub(crate) const NON_DEFAULT_OPERATOR_CLASSES: [OperatorClass; 5] = [
    OperatorClass { oid: 4217, name: "text_pattern_ops", method: IndexMethod::Btree, ty: Type::TEXT, family: 2095 },
    OperatorClass { oid: 4218, name: "varchar_pattern_ops", method: IndexMethod::Btree, ty: Type::TEXT, family: 2095 },
    OperatorClass { oid: 4219, name: "bpchar_pattern_ops", method: IndexMethod::Btree, ty: Type::BPCHAR, family: 2097 },
    OperatorClass { oid: 10_044, name: "varchar_ops", method: IndexMethod::Btree, ty: Type::TEXT, family: 1994 },
    OperatorClass { oid: 10_091, name: "jsonb_path_ops", method: IndexMethod::Gin, ty: Type::JSONB, family: 4037 },
];

/// The families that only `NON_DEFAULT_OPERATOR_CLASSES` belong to.
pub(crate) const NON_DEFAULT_OPERATOR_FAMILIES: [(u32, &str, IndexMethod); 3] = [
    (2095, "text_pattern_ops", IndexMethod::Btree),
    (2097, "bpchar_pattern_ops", IndexMethod::Btree),
    (4037, "jsonb_path_ops", IndexMethod::Gin),
];

/// Checks the operator class of a key. Returns its name, or None if it is the default of the type.
///
/// Errors: `Unsupported`.
pub fn resolve_operator_class(name: &str, method: IndexMethod, ty: ColumnType) -> Result<Option<String>> {
    if NON_DEFAULT_OPERATOR_CLASSES.iter().any(|class| class.name == name && class.method == method) {
        return Ok(Some(name.to_owned()));
    }
    let type_name = match Type::of_column(ty).0 {
        Type::VARCHAR => Some("text"),
        ty if ty.is_array() => Some("array"),
        ty => ty.info().map(|info| info.name),
    };
    let suffix = if method == IndexMethod::Brin { "_minmax_ops" } else { "_ops" };
    if type_name.is_some() && name.strip_suffix(suffix) == type_name {
        return Ok(None);
    }
    let message = format!("operator class \"{name}\" is not supported for type {ty} in a {} index", method.name());
    Err(Error::precise(Code::Unsupported, sqlstate::UNDEFINED_OBJECT, message)
        .with_hint("leave the operator class out"))
}

pub(crate) fn operator_class(options: &KeyOptions, ty: Type) -> u32 {
    let named = NON_DEFAULT_OPERATOR_CLASSES.iter().find(|class| options.operator_class.as_deref() == Some(class.name));
    named.map_or_else(|| builtins::operator_class(ty), |class| class.oid)
}

/// Returns the name of the function, if the text of an expression is one call.
pub fn called_function(text: &str) -> Option<&str> {
    let (name, rest) = text.split_once('(')?;
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '.');
    let (mut depth, mut quote) = (1, None);
    let end = rest.find(|c| {
        match (quote, c) {
            (Some(open), _) if open == c => quote = None,
            (None, '\'' | '"') => quote = Some(c),
            (None, '(') => depth += 1,
            (None, ')') => depth -= 1,
            _ => {}
        }
        depth == 0
    })?;
    (is_name && end + 1 == rest.len()).then_some(name)
}

impl Key {
    /// The name, the type and its modifier of each key and each included column.
    pub(crate) fn attributes(&self) -> impl Iterator<Item = (&str, (Type, i32))> {
        let column = |at: &usize| (self.table.columns[*at].name.as_str(), Type::of_declared(&self.table.columns[*at]));
        let keys = self.definition.keys.iter().map(move |key| match &key.value {
            KeyValue::Column(at) => column(at),
            KeyValue::Expression(program, ty) => {
                (called_function(&program.text).unwrap_or("expr"), Type::of_column(*ty))
            }
        });
        keys.chain(self.definition.included.iter().map(column))
    }
}

impl Catalog {
    /// The text of each key without its options, and of each included column.
    pub(crate) fn index_columns(&self, key: &Key, form: TextForm) -> Vec<String> {
        let column = |at: &usize| identifier(&key.table.columns[*at].name);
        let keys = key.definition.keys.iter().map(|part| match &part.value {
            KeyValue::Column(at) => column(at),
            KeyValue::Expression(program, _) => {
                let text = self.expression_text(&key.table, program, form);
                if called_function(&text).is_some() { text } else { format!("({text})") }
            }
        });
        keys.chain(key.definition.included.iter().map(column)).collect()
    }

    pub(crate) fn index_text(&self, name: &str, key: &Key, form: TextForm) -> String {
        let unique = if key.is_unique { "UNIQUE " } else { "" };
        let (name, table, definition) = (identifier(name), self.relation_text(&key.table.name, form), &key.definition);
        let keys = self.index_columns(key, form).into_iter().zip(&definition.keys);
        let keys: Vec<String> = keys.map(|(text, part)| text + &options_text(&part.options)).collect();
        let (method, keys) = (definition.method.name(), keys.join(", "));
        let mut text = format!("CREATE {unique}INDEX {name} ON {table} USING {method} ({keys})");
        if !definition.included.is_empty() {
            text += &format!(" INCLUDE ({})", column_list(&key.table, &definition.included));
        }
        if let Some(predicate) = &definition.predicate {
            text += &format!(" WHERE {}", self.expression_text(&key.table, predicate, form));
        }
        text
    }
}

fn options_text(options: &KeyOptions) -> String {
    let order = match (options.is_descending, options.nulls_first) {
        (false, false) => "",
        (false, true) => " NULLS FIRST",
        (true, false) => " DESC NULLS LAST",
        (true, true) => " DESC",
    };
    options.operator_class.as_ref().map(|class| format!(" {class}")).unwrap_or_default() + order
}
