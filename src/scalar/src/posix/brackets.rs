//! Parses bracket expressions such as `[^a-z[:digit:]]`, and the escapes that stand for one character.

use super::characters::{CharacterSet, Class, class_named, class_of_escape};
use super::invalid;
use super::parse::Parser;
use model::{Error, Result};

/// POSIX's names for `[.name.]`, in the order of the ASCII characters that are not letters.
const CHARACTER_NAMES: &str = "
    NUL SOH STX ETX EOT ENQ ACK BEL,alert BS,backspace HT,tab LF,newline VT,vertical-tab FF,form-feed CR,carriage-return
    SO SI DLE DC1 DC2 DC3 DC4 NAK SYN ETB CAN EM SUB ESC IS4,FS IS3,GS IS2,RS IS1,US space exclamation-mark
    quotation-mark number-sign dollar-sign percent-sign ampersand apostrophe left-parenthesis right-parenthesis asterisk
    plus-sign comma hyphen,hyphen-minus period,full-stop slash,solidus zero one two three four five six seven eight nine
    colon semicolon less-than-sign equals-sign greater-than-sign question-mark commercial-at left-square-bracket
    backslash,reverse-solidus right-square-bracket circumflex,circumflex-accent underscore,low-line grave-accent
    left-brace,left-curly-bracket vertical-line right-brace,right-curly-bracket tilde DEL
";

enum Element {
    Code(u32),
    Class(Class),
}

fn unbalanced() -> Error {
    invalid("brackets [] not balanced")
}

fn unknown_escape() -> Error {
    invalid("a backslash is not followed by a valid escape")
}

fn character_named(name: &str) -> Option<u32> {
    let codes = (0..128_u8).filter(|code| !code.is_ascii_alphabetic());
    let mut named = CHARACTER_NAMES.split_whitespace().zip(codes);
    let by_name = || named.find_map(|(names, code)| names.split(',').any(|it| it == name).then_some(code.into()));
    name.parse::<char>().ok().map(u32::from).or_else(by_name)
}

impl Parser<'_> {
    /// Reads what follows an opening bracket.
    pub fn bracket_expression(&mut self) -> Result<CharacterSet> {
        let (is_negated, mut set) = (self.take("^"), self.empty_set());
        loop {
            let first = self.element()?;
            let last = if self.take_range_sign() { Some(self.element()?) } else { None };
            match (first, last) {
                (Element::Code(code), None) => set.add(code),
                (Element::Class(class), None) => set.classes.push(class),
                (Element::Code(first), Some(Element::Code(last))) if first <= last && !self.take_range_sign() => {
                    set.ranges.push(first..=last);
                }
                _ => return Err(invalid("a range of characters is not valid")),
            }
            if self.take("]") {
                return Ok(if is_negated { self.negated(set) } else { set });
            }
        }
    }

    fn take_range_sign(&mut self) -> bool {
        !self.rest.starts_with("-]") && self.take("-")
    }

    fn element(&mut self) -> Result<Element> {
        let delimiters = [("[:", ":]"), ("[.", ".]"), ("[=", "=]")];
        if let Some((opening, closing)) = delimiters.into_iter().find(|(opening, _)| self.take(opening)) {
            let (name, rest) = self.rest.split_once(closing).ok_or_else(unbalanced)?;
            self.rest = rest;
            let element = match opening {
                "[:" => class_named(name, self.options.ignores_case).map(Element::Class),
                _ => character_named(name).map(Element::Code),
            };
            return element.ok_or_else(|| invalid("the name of a class or of a character is not known"));
        }
        let c = self.take_char().ok_or_else(unbalanced)?;
        if c != '\\' || !self.is_advanced() {
            return Ok(Element::Code(c.into()));
        }
        if let Some(class) = self.rest.chars().next().and_then(class_of_escape) {
            self.take_char();
            return Ok(Element::Class(class));
        }
        if self.reference().is_some() { Err(unknown_escape()) } else { self.escaped_character().map(Element::Code) }
    }

    /// Reads what follows a backslash, and returns the code of the character.
    pub fn escaped_character(&mut self) -> Result<u32> {
        // An octal code has at most eight bits.
        let digits_max = if self.rest.starts_with(['0', '1', '2', '3']) { 3 } else { 2 };
        if self.is_advanced()
            && let Some(code) = self.number(8, 1, digits_max)
        {
            return Ok(code);
        }
        let code = match self.take_char().ok_or_else(unknown_escape)? {
            c if !self.is_advanced() || !c.is_ascii_alphanumeric() => Some(c.into()),
            'a' => Some(0x07),
            'b' => Some(0x08),
            't' => Some(0x09),
            'n' => Some(0x0a),
            'v' => Some(0x0b),
            'f' => Some(0x0c),
            'r' => Some(0x0d),
            'e' => Some(0x1b),
            'B' => Some('\\'.into()),
            'c' => self.take_char().map(|c| u32::from(c) & 0x1f),
            'u' => self.number(16, 4, 4),
            'U' => self.number(16, 8, 8),
            'x' => self.number(16, 1, usize::MAX),
            _ => None,
        };
        code.ok_or_else(unknown_escape)
    }
}
