//! Hashes of strings and of bytes.

use crate::byte_formats::hex;
use crate::call::body;
use crate::hash::hash;
use crate::table::Table;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};

pub(super) fn register(table: &mut Table) {
    table.function("md5(text) -> text", body!(|text: &str| md5(text.as_bytes())));
    table.function("md5(bytea) -> text", body!(|bytes| md5(bytes)));
    table.function("sha224(bytea) -> bytea", body!(|bytes| sha::<Sha224>(bytes)));
    table.function("sha256(bytea) -> bytea", body!(|bytes| sha::<Sha256>(bytes)));
    table.function("sha384(bytea) -> bytea", body!(|bytes| sha::<Sha384>(bytes)));
    table.function("sha512(bytea) -> bytea", body!(|bytes| sha::<Sha512>(bytes)));
    table.function("hashtext(text) -> int4", body!(|text: &str| hash(text.as_bytes(), 0) as i32));
    table.function(
        "hashtextextended(text, int8) -> int8",
        body!(|text: &str, seed: i64| hash(text.as_bytes(), seed.cast_unsigned()).cast_signed()),
    );
}

fn md5(bytes: &[u8]) -> String {
    hex(&md5::Md5::digest(bytes))
}

fn sha<D: Digest>(bytes: &[u8]) -> Vec<u8> {
    D::digest(bytes).to_vec()
}
