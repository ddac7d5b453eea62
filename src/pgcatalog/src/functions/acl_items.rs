//! Builds the items of access control lists, and takes them apart. An item is its text: `grantee=letters/grantor`.

use super::records::{array, record};
use super::{Call, found};
use crate::casts::no_such_object;
use crate::privileges::unknown_privilege_error;
use crate::snapshot::Catalog;
use model::{Code, Error, Result, Value, sqlstate};
use postgres::oids;
use postgres::types::Type;

/// All privileges of PostgreSQL, in its order.
const PRIVILEGES: [(char, &str); 14] = [
    ('a', "INSERT"),
    ('r', "SELECT"),
    ('w', "UPDATE"),
    ('d', "DELETE"),
    ('D', "TRUNCATE"),
    ('x', "REFERENCES"),
    ('t', "TRIGGER"),
    ('X', "EXECUTE"),
    ('U', "USAGE"),
    ('C', "CREATE"),
    ('T', "TEMPORARY"),
    ('c', "CONNECT"),
    ('s', "SET"),
    ('A', "ALTER SYSTEM"),
];
const PUBLIC_OID: u32 = 0;

/// Implements `makeaclitem`.
pub fn make(call: &Call<'_>) -> Result<Value> {
    let written = call.text(2)?;
    let name = if written.eq_ignore_ascii_case("TEMP") { "TEMPORARY" } else { written };
    let known = PRIVILEGES.iter().find(|(_, known)| known.eq_ignore_ascii_case(name));
    let (letter, _) = known.ok_or_else(|| unknown_privilege_error(written))?;
    let grantee = Some(call.oid(0)?).filter(|oid| *oid != PUBLIC_OID).map(|oid| call.catalog.acl_name_of(oid));
    let (option, grantor) = (if call.flag(3)? { "*" } else { "" }, call.catalog.acl_name_of(call.oid(1)?));
    found(format!("{}={letter}{option}/{grantor}", grantee.unwrap_or_default()))
}

/// Implements `aclexplode`.
pub fn explode(call: &Call<'_>) -> Result<Value> {
    let mut rows = Vec::new();
    for item in call.texts(0)? {
        let malformed = || {
            let message = format!("malformed item of an access control list: \"{item:.64}\"");
            Error::precise(Code::WrongType, sqlstate::INVALID_TEXT_REPRESENTATION, message)
        };
        let (grantee, letters, grantor) = split(item).ok_or_else(malformed)?;
        let (grantee, grantor) = (role_oid(call.catalog, &grantee)?, role_oid(call.catalog, &grantor)?);
        for (letter, name) in PRIVILEGES.into_iter().filter(|(letter, _)| letters.contains(*letter)) {
            let is_grantable = letters.contains(&format!("{letter}*"));
            let fields = [grantor.to_string(), grantee.to_string(), name.to_owned(), is_grantable.to_string()];
            rows.push(record(fields.map(Some)));
        }
    }
    found(array(&rows))
}

/// Returns the grantee, the letters and the grantor.
fn split(item: &str) -> Option<(String, &str, String)> {
    let (grantee, rest) = leading_name(item)?;
    let (letters, rest) = rest.strip_prefix('=')?.split_once('/')?;
    let (grantor, rest) = leading_name(rest)?;
    let is_known = |it: char| it == '*' || PRIVILEGES.iter().any(|(letter, _)| *letter == it);
    (rest.is_empty() && !grantor.is_empty() && letters.chars().all(is_known)).then_some((grantee, letters, grantor))
}

/// Returns the name that a text begins with, and the rest of the text.
fn leading_name(text: &str) -> Option<(String, &str)> {
    if !text.starts_with('"') {
        let (name, rest) = text.split_at(text.find('=').unwrap_or(text.len()));
        return Some((name.to_owned(), rest));
    }
    let (mut name, mut rest) = (String::new(), text);
    while let Some(quoted) = rest.strip_prefix('"') {
        let (part, after) = quoted.split_once('"')?;
        name.push_str(part);
        name.extend(after.starts_with('"').then_some('"'));
        rest = after;
    }
    Some((name, rest))
}

/// An item has the number of a role that does not exist.
fn role_oid(catalog: &Catalog, name: &str) -> Result<u32> {
    let named = || catalog.roles().find(|role| role.name == name).map(|role| oids::of_role(role.id));
    let oid = name.is_empty().then_some(PUBLIC_OID).or_else(named).or_else(|| name.parse().ok());
    oid.ok_or_else(|| no_such_object(Type::REGROLE, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_name_may_have_the_signs_of_an_item() {
        assert_eq!(split("=r*w/admin"), Some((String::new(), "r*w", "admin".into())));
        assert_eq!(split(r#""a=r/""b"=U/"c/d""#), Some((r#"a=r/"b"#.into(), "U", "c/d".into())));
        for malformed in ["", "a", "a=r", "a=r/", "a=q/b", "\"a=r/b", "a=r/b=c"] {
            assert_eq!(split(malformed), None, "{malformed}");
        }
    }
}
