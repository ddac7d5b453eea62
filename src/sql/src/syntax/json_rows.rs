//! The functions that return the parts of a JSON value as rows, such as `jsonb_array_elements` and `json_each`.
//!
//! Each column is `unnest(json_rows(value, 'part'))`. An array does not keep the type of JSON elements, so they are
//! cast to it again.

use crate::syntax::call::builtin_call;
use sqlparser::ast::{CastKind, DataType, Expr, Value};

/// `json_rows(value, 'part')`: an array of these parts of the value.
pub const JSON_ROWS: &str = "json_rows";

pub const ELEMENTS: &str = "elements";
pub const ELEMENT_TEXTS: &str = "element texts";
pub const KEYS: &str = "keys";
pub const VALUES: &str = "values";
pub const VALUE_TEXTS: &str = "value texts";

#[derive(Clone, Copy)]
pub struct JsonRows {
    is_jsonb: bool,
    /// The part that each column has.
    parts: &'static [&'static str],
}

impl JsonRows {
    pub fn of(function: &str) -> Option<Self> {
        let (family, rest) = function.split_once('_').filter(|(family, _)| ["json", "jsonb"].contains(family))?;
        let parts: &[&str] = match rest {
            "array_elements" => &[ELEMENTS],
            "array_elements_text" => &[ELEMENT_TEXTS],
            "object_keys" => &[KEYS],
            "each" => &[KEYS, VALUES],
            "each_text" => &[KEYS, VALUE_TEXTS],
            _ => return None,
        };
        Some(Self { is_jsonb: family == "jsonb", parts })
    }

    /// The default names of the columns of a call in FROM that is named `table`.
    pub fn column_names(self, table: &str) -> Vec<String> {
        match self.parts {
            [KEYS] => vec![table.to_owned()],
            [_] => vec!["value".to_owned()],
            _ => vec!["key".to_owned(), "value".to_owned()],
        }
    }

    /// Returns an array with the values of each column.
    pub fn arrays(self, arguments: &[Expr]) -> Vec<Expr> {
        let array = |part: &&str| {
            let values = arguments.iter().map(|value| if self.is_jsonb { self.cast(value) } else { value.clone() });
            builtin_call(JSON_ROWS, values.chain([Expr::value(Value::SingleQuotedString((*part).to_owned()))]))
        };
        self.parts.iter().map(array).collect()
    }

    /// Gives an element of the array at this position the type of its column.
    pub fn typed(self, at: usize, element: Expr) -> Expr {
        if matches!(self.parts.get(at).copied(), Some(ELEMENTS | VALUES)) { self.cast(&element) } else { element }
    }

    fn cast(self, value: &Expr) -> Expr {
        let data_type = if self.is_jsonb { DataType::JSONB } else { DataType::JSON };
        Expr::Cast { kind: CastKind::Cast, expr: Box::new(value.clone()), data_type, array: false, format: None }
    }
}
