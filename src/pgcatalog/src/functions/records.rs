//! The text of records and arrays. The engine takes only scalars and arrays from a function, so one whose result has
//! several columns returns this text, and the planner casts it to the record.

/// Takes the text of each field.
pub fn record(fields: impl IntoIterator<Item = Option<String>>) -> String {
    let fields: Vec<String> =
        fields.into_iter().map(|field| field.as_deref().map(quoted).unwrap_or_default()).collect();
    format!("({})", fields.join(","))
}

/// Takes the text of each element.
pub fn array(elements: &[String]) -> String {
    format!("{{{}}}", elements.iter().map(|element| quoted(element)).collect::<Vec<_>>().join(","))
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}
