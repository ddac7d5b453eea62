//! Reads the few fields of a certificate in DER that rustls does not expose. Nothing here verifies a certificate.

use chrono::{DateTime, NaiveDateTime};

pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const OBJECT_IDENTIFIER: u8 = 0x06;
const OCTET_STRING: u8 = 0x04;
const UTC_TIME: u8 = 0x17;
const EXTENSIONS: u8 = 0xa3;
/// The tags of a DNS name and of an IP address among the alternative names.
const HOST_NAMES: [u8; 2] = [0x82, 0x87];
/// 2.5.29.17.
const SUBJECT_ALT_NAME: &[u8] = b"\x55\x1d\x11";

/// The Unix time after which a certificate is not valid.
pub(crate) fn expires_at_s(certificate: &[u8]) -> Option<i64> {
    // The signature's algorithm and the issuer come before the validity.
    let (_, validity) = signed_fields(certificate)?.filter(|(tag, _)| *tag == SEQUENCE).nth(2)?;
    let (tag, time) = elements(validity).nth(1)?;
    let time = std::str::from_utf8(time).ok()?;
    let century = match tag {
        UTC_TIME if time < "50" => "20",
        UTC_TIME => "19",
        _ => "",
    };
    Some(NaiveDateTime::parse_from_str(&format!("{century}{time}"), "%Y%m%d%H%M%SZ").ok()?.and_utc().timestamp())
}

/// Whether a certificate has a DNS name or an IP address as a subjectAltName.
pub(crate) fn names_a_host(certificate: &[u8]) -> bool {
    alternative_names(certificate).is_some_and(|names| elements(names).any(|(tag, _)| HOST_NAMES.contains(&tag)))
}

/// Formats a Unix time for a message.
pub fn format_time(unix_s: i64) -> String {
    DateTime::from_timestamp(unix_s, 0).map_or_else(|| unix_s.to_string(), |time| time.to_string())
}

fn alternative_names(certificate: &[u8]) -> Option<&[u8]> {
    let (_, extensions) = signed_fields(certificate)?.find(|(tag, _)| *tag == EXTENSIONS)?;
    elements(element(extensions, SEQUENCE)?.0).find_map(|(_, extension)| {
        let (_, rest) = element(extension, OBJECT_IDENTIFIER).filter(|(id, _)| *id == SUBJECT_ALT_NAME)?;
        let (_, value) = elements(rest).find(|(tag, _)| *tag == OCTET_STRING)?;
        Some(element(value, SEQUENCE)?.0)
    })
}

fn signed_fields(certificate: &[u8]) -> Option<impl Iterator<Item = (u8, &[u8])>> {
    Some(elements(element(element(certificate, SEQUENCE)?.0, SEQUENCE)?.0))
}

/// Returns the tag and the contents of each element.
fn elements(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let tag = *der.first()?;
        let (contents, rest) = element(der, tag)?;
        der = rest;
        Some((tag, contents))
    })
}

/// Splits DER into the contents of its first element, which must have this tag, and the rest.
pub(crate) fn element(der: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (&first, rest) = der.strip_prefix(&[tag])?.split_first()?;
    let (length, rest) = match first {
        ..=0x7f => (usize::from(first), rest),
        0x81..=0x83 => {
            let (digits, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
            (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
        }
        _ => return None,
    };
    rest.split_at_checked(length)
}
