//! The functions that return the parts of a JSON value as rows, such as `jsonb_array_elements` and `json_each`.
//!
//! Each column is `unnest(json_rows(value, 'part'))`. An array does not keep the type of JSON elements, so they are
//! cast to it again.

use crate::call::builtin_call;
use crate::jsonpath::{PATH_QUERY, PATH_QUERY_ARRAY};
use sqlparser::ast::{CastKind, DataType, Expr, Value};

/// `json_rows(value, 'part')`: an array of these parts of the value.
pub const JSON_ROWS: &str = "json_rows";

/// `json_field(object, 'key', 'type')`: the text of a member's value, which a CAST then converts to that type.
pub const JSON_FIELD: &str = "json_field";

pub const ELEMENTS: &str = "elements";
pub const ELEMENT_TEXTS: &str = "element texts";
pub const KEYS: &str = "keys";
pub const VALUES: &str = "values";
pub const VALUE_TEXTS: &str = "value texts";

/// Whether this is `json_to_record` or one of its kin, whose columns are defined in FROM.
pub fn returns_records(function: &str) -> bool {
    ["json_to_record", "json_to_recordset", "jsonb_to_record", "jsonb_to_recordset"].contains(&function)
}

/// Whether this is `json_populate_record` or one of its kin, whose columns are those of a table.
pub fn populates_records(function: &str) -> bool {
    function.contains("_populate_") && returns_records(&function.replacen("_populate_", "_to_", 1))
}

#[derive(Clone, Copy)]
pub struct JsonRows {
    is_jsonb: bool,
    /// Whether the rows are the items of a path, which are the elements of `PATH_QUERY_ARRAY`.
    is_path_query: bool,
    /// The part that each column has.
    parts: &'static [&'static str],
}

impl JsonRows {
    pub fn of(function: &str) -> Option<Self> {
        let (family, rest) = function.split_once('_').filter(|(family, _)| ["json", "jsonb"].contains(family))?;
        let is_path_query = function == PATH_QUERY;
        let parts: &[&str] = match rest {
            _ if is_path_query => &[ELEMENTS],
            "array_elements" => &[ELEMENTS],
            "array_elements_text" => &[ELEMENT_TEXTS],
            "object_keys" => &[KEYS],
            "each" => &[KEYS, VALUES],
            "each_text" => &[KEYS, VALUE_TEXTS],
            _ => return None,
        };
        Some(Self { is_jsonb: family == "jsonb", is_path_query, parts })
    }

    /// The default names of the columns of a call in FROM that is named `table`.
    pub fn column_names(self, table: &str) -> Vec<String> {
        match self.parts {
            [part] if *part == KEYS || self.is_path_query => vec![table.to_owned()],
            [_] => vec!["value".to_owned()],
            _ => vec!["key".to_owned(), "value".to_owned()],
        }
    }

    /// Returns an array with the values of each column.
    pub fn arrays(self, arguments: &[Expr]) -> Vec<Expr> {
        let array = |part: &&str| {
            let values: Vec<Expr> = match (self.is_path_query, self.is_jsonb) {
                (true, _) => vec![builtin_call(PATH_QUERY_ARRAY, arguments.to_vec())],
                (false, true) => arguments.iter().map(|value| self.cast(value)).collect(),
                (false, false) => arguments.to_vec(),
            };
            builtin_call(
                JSON_ROWS,
                values.into_iter().chain([Expr::value(Value::SingleQuotedString((*part).to_owned()))]),
            )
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
