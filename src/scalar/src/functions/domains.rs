//! The checks that a cast to a domain makes. Each returns its first argument, so that they can be chained.
//!
//! A domain is no `Type`: its values have the base type, and the binder writes out its constraints as these calls.

use crate::call::{Body, body};
use crate::table::Table;
use model::{Code, Error, Result, Value};

pub(super) fn register(table: &mut Table) {
    let entries: [(&str, Body); 2] = [
        ("domain_not_null(any, domain text) -> any", body!(|value, domain| not_null(value, domain)?)),
        (
            "domain_check(any, condition bool, domain text, constraint text) -> any",
            body!(|value, condition, domain, constraint| check(value, condition, domain, constraint)?),
        ),
    ];
    for (declaration, body) in entries {
        table.syntax(declaration, body).called_on_null();
    }
}

fn not_null<'v>(value: &'v Value, domain: &str) -> Result<&'v Value> {
    if value.is_null() {
        return Err(Error::new(Code::NullViolation, format!("domain {domain} does not allow null values")));
    }
    Ok(value)
}

/// As in a table's CHECK, a condition that is NULL holds.
fn check<'v>(value: &'v Value, condition: Option<bool>, domain: &str, constraint: &str) -> Result<&'v Value> {
    if condition == Some(false) {
        let message = format!("value for domain {domain} violates check constraint \"{constraint}\"");
        return Err(Error::new(Code::CheckViolation, message).with_constraint(constraint));
    }
    Ok(value)
}
