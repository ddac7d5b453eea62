//! The errors for features of PostgreSQL that picodata lacks as a whole, so that each is refused by its name.

use model::{Code, Error};

pub fn replication_error() -> Error {
    Error::new(Code::Unsupported, "PostgreSQL's replication is not supported").with_hint("use COPY to export rows")
}

/// Returns the error for a function that belongs to such a feature.
pub fn unsupported_function_error(name: &str) -> Option<Error> {
    const OF_LARGE_OBJECTS: &str = "lo_close lo_creat lo_create lo_export lo_from_bytea lo_get lo_import lo_lseek \
        lo_lseek64 lo_open lo_put lo_tell lo_tell64 lo_truncate lo_truncate64 lo_unlink loread lowrite";
    if OF_LARGE_OBJECTS.split(' ').any(|known| known == name) {
        let error = Error::new(Code::Unsupported, "large objects are not supported");
        return Some(error.with_hint("use a column of the type bytea"));
    }
    if name.starts_with("jsonb_path_") && name.ends_with("_tz") {
        let error = Error::new(Code::Unsupported, "dates and times in JSON paths are not supported");
        return Some(error.with_hint("call the function without _tz, and CAST the strings that it selects"));
    }
    const OF_PGCRYPTO: &str = "armor crypt dearmor decrypt decrypt_iv encrypt encrypt_iv gen_salt";
    if name.starts_with("pgp_") || OF_PGCRYPTO.split(' ').any(|known| known == name) {
        let error = Error::new(Code::Unsupported, format!("function \"{name}\" of pgcrypto is not supported"));
        return Some(error.with_hint("hash passwords and encrypt values in the application"));
    }
    let rest = name.strip_prefix("pg_")?;
    (rest.contains("replication_") || rest.starts_with("logical_")).then(replication_error)
}
