//! The client's side of SCRAM-SHA-256 (RFC 5802), without channel binding. It does not verify the server.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

pub const MECHANISM: &str = "SCRAM-SHA-256";
/// The header that declines channel binding, and its base64.
pub const HEADER: &str = "n,,";
const ENCODED_HEADER: &str = "biws";
/// The first message after the header. A benchmark's login needs no random nonce.
pub const FIRST: &str = "n=,r=benchmark";

/// Answers the server's challenge; None if that is malformed.
pub fn final_message(password: &str, challenge: &str) -> Option<String> {
    let field = |name| challenge.split(',').find_map(|field| field.strip_prefix(name));
    let (salt, rounds) = (BASE64_STANDARD.decode(field("s=")?).ok()?, field("i=")?.parse().ok()?);
    let without_proof = format!("c={ENCODED_HEADER},r={}", field("r=")?);
    let key = hmac(&pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password.as_bytes(), &salt, rounds), "Client Key")?;
    let signature = hmac(&Sha256::digest(&key), &format!("{FIRST},{challenge},{without_proof}"))?;
    let proof: Vec<u8> = key.iter().zip(signature).map(|(a, b)| a ^ b).collect();
    Some(format!("{without_proof},p={}", BASE64_STANDARD.encode(proof)))
}

fn hmac(key: &[u8], text: &str) -> Option<Vec<u8>> {
    Some(Hmac::<Sha256>::new_from_slice(key).ok()?.chain_update(text).finalize().into_bytes().to_vec())
}
