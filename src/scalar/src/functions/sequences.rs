//! The functions on sequences. They need the catalog and the session, so the executor supplies their bodies, and checks
//! the privileges.
//!
//! A `regclass` is the OID of a sequence. The binder finds that of a literal, and a cast finds that of a computed name.

use crate::table::{CastContext, Kind, Table};

pub(super) fn register(table: &mut Table) {
    for call in ["nextval(regclass)", "currval(regclass)", "lastval()", "setval(regclass, int8)"] {
        table.declare(Kind::Function, &format!("{call} -> int8")).volatile();
    }
    table.declare(Kind::Function, "setval(regclass, int8, bool) -> int8").volatile();
    for name in ["text", "varchar"] {
        table.declare(Kind::Cast(CastContext::Implicit), &format!("::regclass({name}) -> regclass")).stable();
    }
}
