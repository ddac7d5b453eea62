//! The functions of `pgcrypto` and `uuid-ossp`. The binder checks that the extension is installed.
//!
//! They are lenient entries, since `pg_catalog` does not have them. The engine's kernels compute those without a body.

use crate::table::{Kind, Table};
use model::{Result, Value};

const VOLATILE: [&str; 4] = [
    "gen_random_bytes(int8) -> bytea",
    "uuid_generate_v1() -> uuid",
    "uuid_generate_v1mc() -> uuid",
    "uuid_generate_v4() -> uuid",
];

const IMMUTABLE: [&str; 6] = [
    "digest(text, text) -> bytea",
    "digest(bytea, text) -> bytea",
    "hmac(text, text, text) -> bytea",
    "hmac(bytea, bytea, text) -> bytea",
    "uuid_generate_v3(uuid, text) -> uuid",
    "uuid_generate_v5(uuid, text) -> uuid",
];

/// The calls as `sql_syntax::extension_calls` lowers them, in stored defaults and in the steps of procedures.
const LOWERED: [&str; 7] = [
    "bytes_of_seed(int8, uuid, uuid, uuid) -> bytea",
    "keyed_digest(text, text, text) -> bytea",
    "keyed_digest(bytea, bytea, text) -> bytea",
    "plain_digest(text, text) -> bytea",
    "plain_digest(bytea, text) -> bytea",
    "uuid_of_name(uuid, text, text) -> uuid",
    "uuid_of_time(timestamptz, uuid) -> uuid",
];

pub(super) fn register(table: &mut Table) {
    table.add_lenient(|table| {
        VOLATILE.iter().for_each(|signature| _ = table.declare(Kind::Function, signature).volatile());
        IMMUTABLE.iter().chain(&LOWERED).for_each(|signature| _ = table.declare(Kind::Function, signature));
        table.function("uuid_nil() -> uuid", |_| Ok(Value::Uuid([0; 16])));
        table.function("uuid_ns_dns() -> uuid", |_| namespace(0));
        table.function("uuid_ns_url() -> uuid", |_| namespace(1));
        table.function("uuid_ns_oid() -> uuid", |_| namespace(2));
        table.function("uuid_ns_x500() -> uuid", |_| namespace(4));
    });
}

/// The namespaces of RFC 9562 differ in one digit.
fn namespace(digit: u8) -> Result<Value> {
    model::value::parse_uuid(&format!("6ba7b81{digit}-9dad-11d1-80b4-00c04fd430c8")).map(Value::Uuid)
}
