//! Parses templates of numbers: `FM9,999.00`.

use crate::templates::Rules;
use crate::templates::fields::LetterCase;
use model::{Code, Error, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NumberTemplatePart {
    /// A digit: true for 0, false for 9.
    Digit(bool),
    Point,
    Group,
    Currency,
    /// MI: a minus.
    Minus,
    /// PL: a plus.
    Plus,
    /// SG: a plus or a minus.
    Sign,
    Ordinal(LetterCase),
    Roman(LetterCase),
    Text(char),
}

/// The position of a number's sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignPosition {
    /// A minus sign before the first digit of a negative number.
    Default,
    /// The `S` pattern before the digits; `After` is `S` after them.
    Before,
    After,
    /// PR: angle brackets around a negative number.
    Around,
    /// The sign is written where the template has MI or SG.
    Separate,
}

#[derive(Clone, Debug)]
pub struct NumberTemplate {
    pub rules: Rules,
    pub parts: Vec<NumberTemplatePart>,
    pub sign_position: SignPosition,
    /// The number of digits before and after the point.
    pub whole: usize,
    pub fraction: usize,
    /// The position in the integer part from which leading zeros are printed.
    pub zeros_from: Option<usize>,
    /// The number of digit positions up to the template's last `0`. Trailing zeros within them are never trimmed.
    pub zeros_to: usize,
    /// FM: no padding with spaces or zeros.
    pub is_fill_mode: bool,
    /// V: the number of digits by which the point moves to the right.
    pub shift: usize,
    pub is_shifted: bool,
    pub has_point: bool,
    pub is_roman: bool,
    /// EEEE: scientific notation.
    pub is_scientific: bool,
}

/// The maximum number of digits in a template.
const DIGITS_MAX: usize = 1_000;

const WORDS: [&str; 18] =
    [",", ".", "0", "9", "B", "C", "D", "EEEE", "FM", "G", "L", "MI", "PL", "PR", "RN", "SG", "SP", "TH"];

fn invalid_template(message: &str) -> Error {
    Error::new(Code::InvalidStatement, message)
}

impl NumberTemplate {
    /// Errors: `InvalidStatement` for incompatible patterns.
    pub fn parse(template: &str) -> Result<Self> {
        Self::parse_with(Rules::Kernel, template)
    }

    /// Like `parse`, with a choice of rules.
    pub fn parse_with(rules: Rules, template: &str) -> Result<Self> {
        let mut new = Self {
            rules,
            parts: Vec::new(),
            sign_position: SignPosition::Default,
            whole: 0,
            fraction: 0,
            zeros_from: None,
            zeros_to: 0,
            is_fill_mode: false,
            shift: 0,
            is_shifted: false,
            has_point: false,
            is_roman: false,
            is_scientific: false,
        };
        let mut sign_at = None;
        let mut rest = template;
        while let Some(first) = rest.chars().next() {
            model::budget::checkpoint();
            let is_next = |word: &&str| rest.starts_with(*word) || (rest.starts_with(word.to_lowercase().as_str()));
            let word = WORDS.into_iter().chain(["S", "V"]).find(is_next);
            let Some(word) = word else {
                rest = new.text(rest, first);
                continue;
            };
            let case = if rest.starts_with(word) { LetterCase::Upper } else { LetterCase::Lower };
            rest = &rest[word.len()..];
            if new.is_scientific {
                return Err(invalid_template("EEEE must be the last pattern of a template"));
            }
            new.word(word, case, &mut sign_at)?;
        }
        if let Some(at) = sign_at {
            // PostgreSQL counts the digits after V only at the end, so they seem to follow the sign.
            let is_before = at < new.whole || (rules == Rules::Postgres && new.shift > 0);
            new.sign_position = if is_before { SignPosition::Before } else { SignPosition::After };
        }
        Ok(new)
    }

    fn text<'a>(&mut self, rest: &'a str, first: char) -> &'a str {
        let tail = &rest[first.len_utf8()..];
        match first {
            '"' => {
                let mut chars = tail.chars();
                while let Some(c) = chars.next().filter(|c| *c != '"') {
                    model::budget::checkpoint();
                    self.parts.push(NumberTemplatePart::Text(if c == '\\' { chars.next().unwrap_or(c) } else { c }));
                }
                chars.as_str()
            }
            '\\' if tail.starts_with('"') => {
                self.parts.push(NumberTemplatePart::Text('"'));
                &tail[1..]
            }
            c => {
                self.parts.push(NumberTemplatePart::Text(c));
                tail
            }
        }
    }

    fn digit(&mut self, is_zero: bool) -> Result<()> {
        if self.sign_position == SignPosition::Around {
            return Err(invalid_template("PR must follow all digits of a template"));
        }
        if self.whole + self.fraction == DIGITS_MAX {
            let message = format!("a number template can have at most {DIGITS_MAX} digits");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        self.shift += usize::from(self.is_shifted && !is_zero);
        if is_zero && !self.has_point {
            self.zeros_from.get_or_insert(self.whole);
        }
        *(if self.has_point { &mut self.fraction } else { &mut self.whole }) += 1;
        if is_zero {
            self.zeros_to = self.whole + self.fraction;
        }
        self.parts.push(NumberTemplatePart::Digit(is_zero));
        Ok(())
    }

    fn word(&mut self, word: &str, case: LetterCase, sign_at: &mut Option<usize>) -> Result<()> {
        let part = match word {
            "0" | "9" => return self.digit(word == "0"),
            "." | "D" => {
                if self.has_point || self.is_shifted {
                    return Err(invalid_template("a number template can have only one decimal point or V"));
                }
                self.has_point = true;
                NumberTemplatePart::Point
            }
            "," | "G" => NumberTemplatePart::Group,
            "L" => NumberTemplatePart::Currency,
            "FM" => {
                self.is_fill_mode = true;
                return Ok(());
            }
            "S" => {
                if self.sign_position != SignPosition::Default
                    || sign_at.is_some()
                    || self.parts.contains(&NumberTemplatePart::Plus)
                {
                    return Err(invalid_template("a number template can have only one sign pattern"));
                }
                *sign_at = Some(if self.has_point { usize::MAX } else { self.whole });
                return Ok(());
            }
            "MI" | "PL" | "SG" => {
                if sign_at.is_some() || self.sign_position == SignPosition::Around {
                    return Err(invalid_template("a number template can have only one sign pattern"));
                }
                if word != "PL" {
                    self.sign_position = SignPosition::Separate;
                }
                match word {
                    "MI" => NumberTemplatePart::Minus,
                    "PL" => NumberTemplatePart::Plus,
                    _ => NumberTemplatePart::Sign,
                }
            }
            "PR" => {
                if sign_at.is_some()
                    || self.sign_position != SignPosition::Default
                    || self.parts.contains(&NumberTemplatePart::Plus)
                {
                    return Err(invalid_template("a number template can have only one sign pattern"));
                }
                self.sign_position = SignPosition::Around;
                return Ok(());
            }
            "TH" => NumberTemplatePart::Ordinal(case),
            "RN" => {
                self.is_roman = true;
                NumberTemplatePart::Roman(case)
            }
            "V" => {
                if self.has_point {
                    return Err(invalid_template("a number template can have only one decimal point or V"));
                }
                self.is_shifted = true;
                return Ok(());
            }
            "EEEE" => {
                let is_alone = self.sign_position == SignPosition::Default
                    && sign_at.is_none()
                    && !self.is_fill_mode
                    && !self.is_roman;
                if !is_alone || self.is_shifted || self.parts.contains(&NumberTemplatePart::Plus) {
                    return Err(invalid_template("EEEE can be combined only with digits and a decimal point"));
                }
                self.is_scientific = true;
                return Ok(());
            }
            // B, C and SP are ignored.
            _ => return Ok(()),
        };
        self.parts.push(part);
        Ok(())
    }
}
