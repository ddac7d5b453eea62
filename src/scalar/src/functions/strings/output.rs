//! Builds strings and lists whose size is not known in advance, within the limits on memory.

use crate::call::IntoValue;
use crate::errors::{VALUE_BYTES_MAX, check_allocation};
use model::{Result, Value};

const BYTES_PER_CHECK: usize = 64 << 10;

pub fn append(out: &mut String, text: &str) -> Result<()> {
    let bytes = out.len() + text.len();
    if bytes > out.capacity().min(VALUE_BYTES_MAX) {
        check_allocation(bytes)?;
    }
    out.push_str(text);
    Ok(())
}

pub fn concatenate(parts: &[&str]) -> Result<String> {
    check_allocation(parts.iter().map(|part| part.len()).sum())?;
    Ok(parts.concat())
}

/// Adds up the size of the strings in an array or a set of rows.
#[derive(Default)]
pub struct ListSize {
    bytes: usize,
}

impl ListSize {
    /// Counts an item, and returns its value.
    pub fn item(&mut self, text: Option<&str>) -> Result<Value> {
        let checks = self.bytes / BYTES_PER_CHECK;
        self.bytes += size_of::<Value>() + text.map_or(0, str::len);
        if self.bytes / BYTES_PER_CHECK > checks {
            check_allocation(self.bytes)?;
        }
        Ok(text.into_value())
    }
}
