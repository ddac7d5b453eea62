//! Password verifiers: the hashes that a server stores instead of a password.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use model::{Code, Error, PasswordVerifier, Result};
use sha1::Sha1;
use sha2::{Digest, Sha256};
use stringprep::tables;
use unicode_normalization::UnicodeNormalization;

/// The PBKDF2 iteration count, PostgreSQL's default. It takes about 2 ms.
const ROUNDS: u32 = 4096;
pub const SALT_BYTES: usize = 16;
const SCRAM: &str = "SCRAM-SHA-256";
const CHAP: &str = "chap-sha1";

/// The verifier of SCRAM-SHA-256 (RFC 5802 and 7677), with which a server checks a client's proof.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramVerifier {
    pub rounds: u32,
    pub salt: Vec<u8>,
    stored_key: [u8; 32],
    server_key: [u8; 32],
}

impl ScramVerifier {
    /// Parses `SCRAM-SHA-256$<rounds>:<salt>$<stored key>:<server key>`.
    pub fn parse(text: &str) -> Option<Self> {
        let (how, keys) = text.strip_prefix(SCRAM)?.strip_prefix('$')?.split_once('$')?;
        let ((rounds, salt), (stored, server)) = (how.split_once(':')?, keys.split_once(':')?);
        let key = |text| BASE64_STANDARD.decode(text).ok()?.try_into().ok();
        Some(Self {
            rounds: rounds.parse().ok().filter(|rounds| *rounds > 0)?,
            salt: BASE64_STANDARD.decode(salt).ok().filter(|salt| !salt.is_empty())?,
            stored_key: key(stored)?,
            server_key: key(server)?,
        })
    }

    /// Returns a verifier that no password satisfies, for a user who cannot log in. Its salt looks like a real one to
    /// a client who does not know `secret`, and like a real one it is the same in each attempt.
    pub fn mock(user: &str, secret: &str) -> Result<Self> {
        let salt = hmac(secret.as_bytes(), user)?[..SALT_BYTES].to_vec();
        Ok(Self { rounds: ROUNDS, salt, stored_key: [0; 32], server_key: [0; 32] })
    }

    /// Checks a client's proof for the messages of an exchange. Returns the server's signature if it is right.
    pub fn verify(&self, messages: &str, proof: &[u8; 32]) -> Result<Option<[u8; 32]>> {
        let (client_signature, signature) = (hmac(&self.stored_key, messages)?, hmac(&self.server_key, messages)?);
        let client_key: [u8; 32] = std::array::from_fn(|at| proof[at] ^ client_signature[at]);
        // The time of the comparison does not depend on where the keys differ.
        let difference = Sha256::digest(client_key).iter().zip(self.stored_key).fold(0, |all, (a, b)| all | (a ^ b));
        Ok((difference == 0).then_some(signature))
    }
}

fn hmac(key: &[u8], text: &str) -> Result<[u8; 32]> {
    let mac = Hmac::<Sha256>::new_from_slice(key).map_err(|_| Error::internal("invalid HMAC key length"))?;
    Ok(mac.chain_update(text).finalize().into_bytes().into())
}

/// Computes both verifiers of a password. Takes milliseconds, so do not call it on the tx thread.
///
/// Errors: `Internal`, which no password causes.
pub fn from_password(password: &[u8], salt: &[u8; SALT_BYTES]) -> Result<PasswordVerifier> {
    // As in PostgreSQL, a password that is not UTF-8, or that SASLprep (RFC 4013) refuses, is used unchanged.
    let prepared = std::str::from_utf8(password).ok().and_then(sasl_prepared);
    let prepared = prepared.as_deref().filter(|text| !text.is_empty()).map_or(password, str::as_bytes);
    let salted = pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(prepared, salt, ROUNDS);
    let stored = Sha256::digest(hmac(&salted, "Client Key")?);
    let server = hmac(&salted, "Server Key")?;
    let [salt, stored, server] = [&salt[..], &stored, &server].map(|bytes| BASE64_STANDARD.encode(bytes));
    Ok(PasswordVerifier {
        chap_sha1: Some(chap_sha1(password)),
        scram_sha_256: Some(format!("{SCRAM}${ROUNDS}:{salt}${stored}:{server}")),
    })
}

/// SASLprep as libpq applies it: it checks the characters and their directions before it normalizes them. The RFC and
/// `stringprep::saslprep` check afterwards.
fn sasl_prepared(password: &str) -> Option<String> {
    const FORBIDDEN: [fn(char) -> bool; 9] = [
        tables::ascii_control_character,
        tables::non_ascii_control_character,
        tables::private_use,
        tables::non_character_code_point,
        tables::inappropriate_for_plain_text,
        tables::inappropriate_for_canonical_representation,
        tables::change_display_properties_or_deprecated,
        tables::tagging_character,
        tables::unassigned_code_point,
    ];
    let spaced = password.chars().map(|c| if tables::non_ascii_space_character(c) { ' ' } else { c });
    let mapped: String = spaced.filter(|c| !tables::commonly_mapped_to_nothing(*c)).collect();
    let is_right_to_left = tables::bidi_r_or_al;
    let has_one_direction = !mapped.contains(is_right_to_left)
        || !mapped.contains(tables::bidi_l)
            && mapped.starts_with(is_right_to_left)
            && mapped.ends_with(is_right_to_left);
    (has_one_direction && !FORBIDDEN.into_iter().any(|is_forbidden| mapped.contains(is_forbidden)))
        .then(|| mapped.nfkc().collect())
}

/// Returns Tarantool's password hash: `base64(sha1(sha1(password)))`.
pub fn chap_sha1(password: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(Sha1::digest(Sha1::digest(password)))
}

/// Formats a verifier as the string that `parse_verifier` reads.
pub fn format_verifier(verifier: &PasswordVerifier) -> String {
    let chap = verifier.chap_sha1.iter().map(|hash| format!("{CHAP}${hash}"));
    chap.chain(verifier.scram_sha_256.clone()).collect::<Vec<_>>().join(",")
}

/// Parses a precomputed verifier: `chap-sha1$<hash>`, `SCRAM-SHA-256$...`, or both separated by a comma. Returns None
/// if the string is a plain password.
///
/// Errors: `InvalidStatement` for a malformed verifier; `Unsupported` for PostgreSQL's MD5 hash, which must not become
/// the password itself.
pub fn parse_verifier(text: &str) -> Result<Option<PasswordVerifier>> {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if text.strip_prefix("md5").is_some_and(|hash| hash.len() == 32 && hash.bytes().all(is_digit)) {
        let error = Error::new(Code::Unsupported, "an MD5 hash of a password is not supported");
        return Err(error.with_hint("give the password itself, or its SCRAM-SHA-256 verifier"));
    }
    if !text.starts_with(&format!("{CHAP}$")) && !text.starts_with(&format!("{SCRAM}$")) {
        return Ok(None);
    }
    let mut verifier = PasswordVerifier::default();
    for part in text.split(',') {
        match part.split_once('$') {
            Some((CHAP, hash)) if decodes_to(hash, 20) => verifier.chap_sha1 = Some(hash.to_owned()),
            Some((SCRAM, _)) if ScramVerifier::parse(part).is_some() => verifier.scram_sha_256 = Some(part.to_owned()),
            _ => {
                let message = "the password looks like a verifier but is malformed";
                return Err(Error::new(Code::InvalidStatement, message)
                    .with_hint("a verifier is chap-sha1$<hash> or SCRAM-SHA-256$<rounds>:<salt>$<key>:<key>"));
            }
        }
    }
    Ok(Some(verifier))
}

fn decodes_to(text: &str, bytes: usize) -> bool {
    BASE64_STANDARD.decode(text).is_ok_and(|decoded| decoded.len() == bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// PostgreSQL 15 accepts this verifier of "pencil", and Tarantool 2.6 has this hash of it.
    #[test]
    fn verifiers_match_postgresql_and_tarantool() {
        let salt = [87, 109, 163, 106, 21, 188, 77, 226, 66, 235, 197, 138, 116, 32, 31, 187];
        let verifier = from_password(b"pencil", &salt).unwrap();
        assert_eq!(verifier.chap_sha1.as_deref(), Some("dhS+WGNsgQqdiXClCzsqeEUEE+Q="));
        assert_eq!(
            verifier.scram_sha_256.as_deref(),
            Some(
                "SCRAM-SHA-256$4096:V22jahW8TeJC68WKdCAfuw==$nnl7GzzsNwKKH1f4vFNxJKKrV+eY313OQQrIVCcdMs8=:xrOkVv9WyMmjRFfjuDR+wYaHaj0vWocxgxOSQhJ0O6Q="
            )
        );
        assert_eq!(parse_verifier(&format_verifier(&verifier)).unwrap(), Some(verifier));
    }

    #[test]
    fn scram_hashes_the_saslprep_password_and_chap_sha1_the_raw_one() {
        let of = |password: &str| from_password(password.as_bytes(), &[0; SALT_BYTES]).unwrap();
        for (typed, prepared) in [("gru\u{308}n", "gr\u{fc}n"), ("a\u{a0}b", "a b"), ("\u{ff21}\u{ad}b", "Ab")] {
            assert_eq!(of(typed).scram_sha_256, of(prepared).scram_sha_256, "{typed}");
            assert_ne!(of(typed).chap_sha1, of(prepared).chap_sha1, "{typed}");
        }
        // A control character is prohibited, so nothing of this password is prepared.
        assert_ne!(of("\u{7}\u{a0}").scram_sha_256, of("\u{7} ").scram_sha_256);
    }

    #[test]
    fn malformed_verifiers_are_refused() {
        assert_eq!(parse_verifier("chap").unwrap(), None);
        for broken in ["chap-sha1$", "chap-sha1$abc", "SCRAM-SHA-256$4096:x$y:z", "SCRAM-SHA-256$"] {
            assert_eq!(parse_verifier(broken).unwrap_err().code, Code::InvalidStatement, "{broken}");
        }
    }
}
