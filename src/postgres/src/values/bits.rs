//! The binary format of `bit` and `varbit`: the number of bits, and then the bits packed into bytes.

use super::invalid_binary;
use crate::types::Type;
use model::{Result, bits};

pub(super) fn write_binary(text: &str, out: &mut Vec<u8>) -> Result<()> {
    let digits = bits::parse(text)?;
    let length = i32::try_from(digits.len()).map_err(|_| invalid_binary(Type::VARBIT))?;
    out.extend(length.to_be_bytes().into_iter().chain(bits::pack(&digits)));
    Ok(())
}

pub(super) fn read_binary(bytes: &[u8], ty: Type) -> Result<String> {
    let digits = bytes
        .split_first_chunk::<4>()
        .and_then(|(length, packed)| bits::unpack(packed, usize::try_from(i32::from_be_bytes(*length)).ok()?));
    digits.ok_or_else(|| invalid_binary(ty))
}
