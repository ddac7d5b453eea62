//! Extracts the assignments from the parameters of a startup message.

use model::{Code, Error, Result};

/// Returns the assignments of `options`, followed by the other parameters, which therefore take precedence.
///
/// Errors: `Syntax`.
pub fn assignments(parameters: &[(String, String)]) -> Result<Vec<(String, String)>> {
    let mut assignments = Vec::new();
    for (_, options) in parameters.iter().filter(|(name, _)| name == "options") {
        let mut words = split(options).into_iter();
        while let Some(word) = words.next() {
            let assignment = match word.as_str() {
                "-c" => words.next(),
                _ => word.strip_prefix("--").or_else(|| word.strip_prefix("-c")).map(str::to_owned),
            };
            let Some((name, value)) = assignment.as_deref().and_then(|assignment| assignment.split_once('=')) else {
                let error = Error::new(Code::Syntax, format!("invalid argument in options: \"{word:.128}\""));
                return Err(error.with_hint("write each as -c name=value"));
            };
            assignments.push((name.replace('-', "_"), value.to_owned()));
        }
    }
    let is_protocol =
        |name: &str| matches!(name, "user" | "database" | "replication" | "options") || name.starts_with("_pq_.");
    assignments.extend(parameters.iter().filter(|(name, _)| !is_protocol(name)).cloned());
    Ok(assignments)
}

/// Splits at white space. A backslash escapes the next character.
fn split(options: &str) -> Vec<String> {
    let (mut words, mut word, mut chars) = (Vec::new(), String::new(), options.chars());
    while let Some(next) = chars.next() {
        match next {
            '\\' => word.extend(chars.next()),
            _ if next.is_ascii_whitespace() => words.push(std::mem::take(&mut word)),
            _ => word.push(next),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}
