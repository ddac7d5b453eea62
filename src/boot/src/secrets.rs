//! The secrets of a configuration: the content of `admin_password_file` and `cluster_secret_file`, and the rules for the
//! list of cluster secrets. No error quotes a secret.

use crate::config::option_error;
use model::Result;

/// The most bytes in a file of secrets.
pub const FILE_BYTES_MAX: usize = 4_096;

/// Returns the content of a file, or at least its first `FILE_BYTES_MAX + 1` bytes.
pub type ReadFile<'a> = &'a dyn Fn(&str) -> std::io::Result<Vec<u8>>;

/// Reads `admin_password_file`. Errors: `Config`.
pub(crate) fn read_admin_password(path: &str, read_file: ReadFile<'_>) -> Result<String> {
    const KEY: &str = "admin_password_file";
    let lines = <[String; 1]>::try_from(read_lines(KEY, path, read_file)?);
    let [password] = lines.map_err(|lines| option_error(KEY, &format!("{path} has {} lines", lines.len())))?;
    Ok(password)
}

/// Reads `cluster_secret_file`. Errors: `Config`.
pub fn read_cluster_secrets(path: &str, read_file: ReadFile<'_>) -> Result<Vec<String>> {
    const KEY: &str = "cluster_secret_file";
    check_cluster_secrets(KEY, read_lines(KEY, path, read_file)?)
}

/// Checks that there is one secret, or a new one and a different old one.
pub(crate) fn check_cluster_secrets(key: &str, secrets: Vec<String>) -> Result<Vec<String>> {
    match secrets.as_slice() {
        _ if secrets.is_empty() || secrets.iter().any(String::is_empty) => Err(option_error(key, "is empty")),
        [new, old] if new == old => Err(option_error(key, "has the same secret twice")),
        [_] | [_, _] => Ok(secrets),
        more => Err(option_error(key, &format!("has {} secrets", more.len()))),
    }
}

/// Returns the lines of a file that are not blank; there is at least one.
fn read_lines(key: &str, path: &str, read_file: ReadFile<'_>) -> Result<Vec<String>> {
    let failed = |why: &str| option_error(key, &format!("{path} {why}"));
    let bytes = read_file(path).map_err(|error| failed(&format!("cannot be read: {error}")))?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err(failed(&format!("has more than {FILE_BYTES_MAX} bytes")));
    }
    let text = String::from_utf8(bytes).map_err(|_| failed("is not text in UTF-8"))?;
    let lines = text.trim_start_matches('\u{feff}').lines().filter(|line| !line.trim().is_empty());
    let lines: Vec<String> = lines.map(str::to_owned).collect();
    if lines.is_empty() { Err(failed("is empty")) } else { Ok(lines) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secrets(content: &[u8]) -> Result<Vec<String>> {
        read_cluster_secrets("/run/secret", &|_| Ok(content.to_vec()))
    }

    #[test]
    fn line_breaks_are_not_part_of_a_secret() {
        for content in ["a b#", "a b#\n", "a b#\r\n", "\u{feff}a b#\n \n"] {
            assert_eq!(secrets(content.as_bytes()).unwrap(), ["a b#"], "{content:?}");
        }
        assert_eq!(secrets(b"new\r\nold").unwrap(), ["new", "old"]);
    }

    #[test]
    fn errors_name_the_fault_and_no_secret() {
        for (content, words) in [
            (&b"\n"[..], "/run/secret is empty"),
            (b"hush\nhush\n", "the same secret twice"),
            (b"hush1\nhush2\nhush3\n", "has 3 secrets"),
            (b"hush\xff", "not text in UTF-8"),
            (&b"hush".repeat(2_000), "more than 4096 bytes"),
        ] {
            let message = secrets(content).unwrap_err().to_string();
            assert!(message.contains(words) && !message.contains("hush"), "{message}");
        }
        let message = read_admin_password("pw", &|_| Ok(b"hush\nhush".to_vec())).unwrap_err().to_string();
        assert!(message.contains("pw has 2 lines") && !message.contains("hush"), "{message}");
    }
}
