//! The collations that COLLATE accepts. All of them order strings by their bytes, so the clause changes nothing.

use model::{Code, Error, Result};
use sqlparser::ast::ObjectName;

const BYTEWISE: [&str; 4] = ["c", "posix", "ucs_basic", "default"];

/// Errors: `Unsupported` for a collation that does not compare strings by their bytes.
pub fn check_collation(name: &ObjectName) -> Result<()> {
    let name = name.to_string();
    if BYTEWISE.contains(&name.trim_matches('"').to_lowercase().as_str()) {
        return Ok(());
    }
    let error = Error::new(Code::Unsupported, format!("collation {name} is not supported"));
    Err(error.with_hint("strings are ordered by their bytes, as in collation \"C\""))
}
