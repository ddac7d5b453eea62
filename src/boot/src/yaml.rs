//! Parses hand-written YAML files: the options of an instance, and the manifest and configuration of a role.
//!
//! Input that a general YAML reader would drop silently is refused: unknown tags, repeated keys, further documents. No
//! error quotes a value, which may be a password.

use crate::yaml_spacing;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use model::msgpack::{
    write_array_len, write_bool, write_double, write_int, write_map_len, write_nil, write_str, write_uint,
};
use model::{Code, Error, Result, Value};
use saphyr_parser::{Event, Parser, ScalarStyle, StrInput, Tag};
use std::collections::{BTreeMap, BTreeSet};

const DEPTH_MAX: usize = 64;
/// Limits the size after alias expansion. A node counts as its text plus `NODE_BYTES`.
const BYTES_MAX: usize = 4 << 20;
const NODE_BYTES: usize = 8;
const QUOTE_IT: &str = "put the value in single quotes";

/// Finds the value of `${NAME}`.
pub type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

#[derive(Clone, Debug, PartialEq)]
pub enum Node {
    /// Without quotes: its type follows from its text, unless a string is expected.
    Plain(String),
    Quoted(String),
    List(Vec<Node>),
    Map(Vec<(Node, Node)>),
}

/// Reads one document. With `variables`, `${NAME}` is replaced in values that are not in single quotes.
///
/// Errors: `Config`, with the line.
pub fn parse(text: &str, variables: Option<Variables<'_>>) -> Result<Node> {
    let text = yaml_spacing::insert_missing_spaces(text);
    let mut reader = Reader {
        parser: Parser::new_from_str(&text),
        variables,
        line: 1,
        bytes: 0,
        anchors: BTreeMap::new(),
        unused_anchors: BTreeMap::new(),
    };
    let mut root = Node::Plain(String::new());
    loop {
        match reader.next()? {
            Event::StreamEnd => break,
            Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd => {}
            event => match (reader.line, reader.node(event, 0)?) {
                (_, node) if node.is_empty() => {}
                (_, node) if root.is_empty() => root = node,
                (line, _) => {
                    return Err(line_error(line, "a second document begins").with_hint("remove the line `---`"));
                }
            },
        }
    }
    match reader.unused_anchors.into_values().next() {
        Some(line) => Err(line_error(line, "a value that begins with & is an anchor in YAML").with_hint(QUOTE_IT)),
        None => Ok(root),
    }
}

fn line_error(line: usize, message: &str) -> Error {
    Error::new(Code::Config, format!("line {line}: {message}"))
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    variables: Option<Variables<'a>>,
    /// The line of the last event.
    line: usize,
    bytes: usize,
    anchors: BTreeMap<usize, Node>,
    /// The lines of the scalars whose anchors no alias has referenced yet.
    unused_anchors: BTreeMap<usize, usize>,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<Event<'a>> {
        let Some(next) = self.parser.next_event() else { return Ok(Event::StreamEnd) };
        let (event, span) = next.map_err(|error| {
            let invalid = line_error(error.marker().line(), &format!("invalid YAML: {}", error.info()));
            if yaml_spacing::is_tab_indentation_error(&error) {
                invalid.with_hint("indent with spaces")
            } else {
                invalid
            }
        })?;
        self.line = span.start.line();
        Ok(event)
    }

    /// Reads the node that begins with an event.
    fn node(&mut self, event: Event<'a>, depth: usize) -> Result<Node> {
        self.count(NODE_BYTES, depth)?;
        let (node, anchor) = match event {
            Event::Scalar(text, style, anchor, tag) => {
                self.unused_anchors.extend((anchor != 0).then_some((anchor, self.line)));
                (self.scalar(&text, style, tag.as_deref())?, anchor)
            }
            Event::SequenceStart(anchor, tag) => {
                (self.check_tag(tag.as_deref()).and_then(|()| self.list(depth))?, anchor)
            }
            Event::MappingStart(anchor, tag) => {
                (self.check_tag(tag.as_deref()).and_then(|()| self.map(depth))?, anchor)
            }
            Event::Alias(anchor) => {
                self.unused_anchors.remove(&anchor);
                let node = self.anchors.get(&anchor).cloned();
                let node = node.ok_or_else(|| line_error(self.line, "an alias is used inside its own anchor"))?;
                return self.count_copy(&node, depth).map(|()| node);
            }
            _ => return Err(line_error(self.line, "invalid YAML: a value is missing")),
        };
        if anchor != 0 {
            self.count_copy(&node, depth)?;
            self.anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    fn count(&mut self, bytes: usize, depth: usize) -> Result<()> {
        self.bytes += bytes;
        if depth > DEPTH_MAX {
            return Err(line_error(self.line, &format!("values are nested more than {DEPTH_MAX} deep")));
        }
        if self.bytes > BYTES_MAX {
            return Err(line_error(self.line, &format!("the values take more than {} MiB", BYTES_MAX >> 20)));
        }
        Ok(())
    }

    fn count_copy(&mut self, node: &Node, depth: usize) -> Result<()> {
        self.count(NODE_BYTES + node.text().map_or(0, str::len), depth)?;
        match node {
            Node::List(items) => items.iter().try_for_each(|item| self.count_copy(item, depth + 1)),
            Node::Map(entries) => entries
                .iter()
                .flat_map(|(key, value)| [key, value])
                .try_for_each(|item| self.count_copy(item, depth + 1)),
            Node::Plain(_) | Node::Quoted(_) => Ok(()),
        }
    }

    fn check_tag(&self, tag: Option<&Tag>) -> Result<()> {
        let known = ["str", "int", "float", "bool", "null", "seq", "map", "binary"];
        if tag.is_none_or(|tag| tag.is_yaml_core_schema() && known.contains(&tag.suffix.as_str())) {
            return Ok(());
        }
        Err(line_error(self.line, "a value that begins with ! is a tag in YAML, and this one is not supported")
            .with_hint(QUOTE_IT))
    }

    fn scalar(&mut self, text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Node> {
        self.check_tag(tag)?;
        let is_binary = tag.is_some_and(|tag| tag.suffix == "binary");
        let text = match style {
            _ if is_binary => {
                from_base64(text).ok_or_else(|| line_error(self.line, "!!binary takes UTF-8 in Base64"))?
            }
            ScalarStyle::Plain | ScalarStyle::DoubleQuoted => self.expand(text)?,
            _ => text.to_owned(),
        };
        self.count(text.len(), 0)?;
        let is_plain = tag.map_or(style == ScalarStyle::Plain, |tag| tag.suffix != "str" && !is_binary);
        Ok(if is_plain { Node::Plain(text) } else { Node::Quoted(text) })
    }

    fn expand(&self, text: &str) -> Result<String> {
        let Some(variables) = self.variables else {
            // A lower-case `${name}` is more likely a role's own template.
            let name = text.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
            if name.is_some_and(|name| is_name(name) && !name.contains(char::is_lowercase)) {
                let hint = "give the value to the command, or put it in single quotes if it is meant literally";
                return Err(line_error(self.line, "environment variables are not replaced here").with_hint(hint));
            }
            return Ok(text.to_owned());
        };
        let (mut expanded, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once("${") {
            expanded.push_str(before);
            let (name, after_name) = after.split_at(after.find(|c| !is_name_character(c)).unwrap_or(after.len()));
            let Some(after_brace) = after_name.strip_prefix('}').filter(|_| is_name(name)) else {
                // A shell's `${NAME:-default}` must not become a password; any other `${` is part of the value.
                if is_name(name) && after_name.starts_with([':', '-', '?', '+', '=']) && after_name.contains('}') {
                    return Err(line_error(self.line, "${...} takes only the name of a variable").with_hint(QUOTE_IT));
                }
                expanded.push_str("${");
                rest = after;
                continue;
            };
            let unset = || line_error(self.line, &format!("the environment variable {name} is not set"));
            let hint = "set it, or put the value in single quotes if it is meant literally";
            expanded.push_str(&variables(name).ok_or_else(|| unset().with_hint(hint))?);
            rest = after_brace;
        }
        Ok(expanded + rest)
    }

    fn list(&mut self, depth: usize) -> Result<Node> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd => return Ok(Node::List(items)),
                event => items.push(self.node(event, depth + 1)?),
            }
        }
    }

    fn map(&mut self, depth: usize) -> Result<Node> {
        let (mut entries, mut merged, mut names) = (Vec::new(), Vec::new(), BTreeSet::new());
        loop {
            let key = match self.next()? {
                Event::MappingEnd => break,
                event => self.node(event, depth + 1)?,
            };
            let (line, event) = (self.line, self.next()?);
            let value = self.node(event, depth + 1)?;
            let name = key.text().ok_or_else(|| line_error(line, "a key is a list or a map"))?;
            if matches!(&key, Node::Plain(name) if name.contains(':')) && value.is_empty() {
                return Err(line_error(line, "a key has a colon and no value").with_hint("put a space after the colon"));
            }
            if !names.insert(name.to_owned()) {
                return Err(line_error(line, &format!("the key \"{name}\" is given twice")));
            }
            if matches!(&key, Node::Plain(name) if name == "<<") {
                merged = merged_entries(value).ok_or_else(|| line_error(line, "<< takes a map, or a list of maps"))?;
            } else {
                entries.push((key, value));
            }
        }
        entries.extend(merged.into_iter().filter(|(key, _)| names.insert(key.text().unwrap_or_default().to_owned())));
        Ok(Node::Map(entries))
    }
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Whether an environment variable can have this name.
fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(is_name_character)
}

fn from_base64(text: &str) -> Option<String> {
    String::from_utf8(BASE64_STANDARD.decode(text.split_whitespace().collect::<String>()).ok()?).ok()
}

fn merged_entries(value: Node) -> Option<Vec<(Node, Node)>> {
    match value {
        Node::Map(entries) => Some(entries),
        Node::List(maps) => Some(maps.into_iter().map(merged_entries).collect::<Option<Vec<_>>>()?.concat()),
        Node::Plain(_) | Node::Quoted(_) => None,
    }
}

/// Parses a plain scalar as a number. A whole number becomes an integer in any notation.
pub fn number(text: &str) -> Option<Value> {
    if let Some(integer) = text.parse().ok().or_else(|| i64::from_str_radix(text.strip_prefix("0x")?, 16).ok()) {
        return Some(Value::Integer(integer));
    }
    let double: f64 = text.replace(".inf", "inf").parse().ok()?;
    Some(if double.fract() == 0.0 && double.abs() < 1e15 {
        Value::Integer(double as i64)
    } else {
        Value::Double(double)
    })
}

impl Node {
    /// The text of a scalar.
    pub fn text(&self) -> Option<&str> {
        if let Node::Plain(text) | Node::Quoted(text) = self { Some(text) } else { None }
    }

    /// The value of a key in a map.
    pub fn get(&self, name: &str) -> Option<&Node> {
        let Node::Map(entries) = self else { return None };
        entries.iter().find(|(key, _)| key.text() == Some(name)).map(|(_, value)| value)
    }

    fn is_empty(&self) -> bool {
        matches!(self, Node::Plain(text) if text.is_empty())
    }

    /// Encodes the node as MessagePack. `is_string` receives the key path of a plain scalar and returns whether to keep
    /// it as a string; `null` and `~` are always nil.
    pub fn pack(&self, is_string: &dyn Fn(&[&str]) -> bool) -> Vec<u8> {
        let mut out = Vec::new();
        self.write(&mut Vec::new(), is_string, &mut out);
        out
    }

    fn write<'n>(&'n self, path: &mut Vec<&'n str>, is_string: &dyn Fn(&[&str]) -> bool, out: &mut Vec<u8>) {
        match self {
            Node::Plain(text) if matches!(text.as_str(), "~" | "null") => write_nil(out),
            Node::Plain(text) if !is_string(path) => write_plain(text, out),
            Node::Plain(text) | Node::Quoted(text) => write_str(out, text),
            Node::List(items) => {
                write_array_len(out, items.len());
                items.iter().for_each(|item| item.write(path, is_string, out));
            }
            Node::Map(entries) => {
                write_map_len(out, entries.len());
                for (key, value) in entries {
                    let name = key.text().unwrap_or_default();
                    path.push(name);
                    match name.parse() {
                        Ok(integer) if matches!(key, Node::Plain(_)) && !is_string(path) => write_int(out, integer),
                        _ => write_str(out, name),
                    }
                    value.write(path, is_string, out);
                    path.pop();
                }
            }
        }
    }
}

fn write_plain(text: &str, out: &mut Vec<u8>) {
    match (text, text.parse::<u64>(), number(text)) {
        ("" | "Null" | "NULL", ..) => write_nil(out),
        ("true" | "True" | "TRUE" | "yes", ..) => write_bool(out, true),
        ("false" | "False" | "FALSE" | "no", ..) => write_bool(out, false),
        (_, Ok(unsigned), _) => write_uint(out, unsigned),
        (.., Some(Value::Integer(integer))) => write_int(out, integer),
        (.., Some(Value::Double(double))) => write_double(out, double),
        _ => write_str(out, text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn environment(name: &str) -> Option<String> {
        (name == "PW").then(|| "a: ${b}".into())
    }

    /// Values below the key `s` are strings.
    fn packed(text: &str) -> Vec<u8> {
        parse(text, Some(&environment)).unwrap().pack(&|path| path.first() == Some(&"s"))
    }

    #[test]
    fn equivalent_yaml_notations_parse_to_the_same_value() {
        for (text, same) in [
            ("[True, FALSE, yes, NO, Null, 007, 1e3, 0x10]", "[true, false, true, 'NO', ~, 7, 1000, 16]"),
            ("s: [007, 1.10, True, null]", "s: ['007', '1.10', 'True', ~]"),
            ("a:\n  b: [\n\tc,\n\t{d:\n\t\te},\n\tf\n\t]\ng: 'h\n\ti'", "{a: {b: [c, {d: e}, f]}, g: h i}"),
            ("---\na: !!str 1\n...\n---\n# nothing\n", "a: '1'"),
            ("a: &x {b: 1, c: 2}\nd: {c: 3, <<: *x}", "{a: {b: 1, c: 2}, d: {c: 3, b: 1}}"),
            ("a: ${PW}\nb: \"<${PW}>\"\nc: $PW", "{a: 'a: ${b}', b: '<a: ${b}>', c: '$PW'}"),
            ("[!!binary MDA3, \"x${\", \"${1}${ }${a b}\"]", "['007', 'x${', '${1}${ }${a b}']"),
        ] {
            assert_eq!(packed(text), packed(same), "{text}");
        }
        assert_eq!(packed("a: [1, 2.5]"), rmp_serde::to_vec(&BTreeMap::from([("a", (1, 2.5))])).unwrap());
    }

    #[test]
    fn invalid_yaml_that_earlier_releases_read_keeps_its_values() {
        for (text, same) in [
            ("a: [>=1.0, |b, {c: >d}]", "a: ['>=1.0', '|b', {c: '>d'}]"),
            ("a: 'b\u{1b}c'\nd: \"\u{7f}\"\ne: \u{1}f", r#"{a: "b\ec", d: "\x7f", e: "\x01f"}"#),
            ("- 'a\nb'", "[a b]"),
        ] {
            assert_eq!(packed(text), packed(same), "{text}");
        }
    }

    #[test]
    fn lossy_input_is_refused_and_errors_do_not_quote_values() {
        let bomb: String = (1..9).map(|n| format!("k{n}: &k{n} [{}]\n", format!("*k{}, ", n - 1).repeat(9))).collect();
        for (text, words) in [
            ("a: 1\n---\nb: hush", "line 3: a second document"),
            ("a: 1\nb: {c: hush, 'c': hush}", "line 2: the key \"c\" is given twice"),
            ("a: !hush hush", "tag"),
            ("a: &hush hush", "anchor"),
            ("a: *hush", "invalid YAML"),
            ("{a:hush}", "space after the colon"),
            ("a: ${UNSET}", "UNSET is not set"),
            ("a: ${PW:-hush}", "name of a variable"),
            ("a: [hush", "invalid YAML"),
            ("a:\n\tb:\n\t\tc: hush", "indent with spaces"),
            ("a: [\n\tb\n]\nc:\n\t- hush", "line 5"),
            (&"- ".repeat(100_000), "nested"),
            (&format!("k0: &k0 [hush]\n{bomb}"), "MiB"),
        ] {
            let message = parse(text, Some(&environment)).unwrap_err().to_string();
            assert!(message.contains(words) && !message.contains("hush"), "{message}");
        }
        assert!(parse("a: ${PW}", None).unwrap_err().message.contains("not replaced"));
        assert!(parse("a: Dear ${NAME}\nb: ${name}", None).is_ok());
    }

    proptest! {
        #[test]
        fn any_input_is_refused_or_encodes_as_one_value(text in "([-:,&*!'\"#a1\n\t \\[\\]{}]|: |<<|---|\\$\\{PW\\}){0,30}") {
            if let Ok(node) = parse(&text, Some(&environment)) {
                let packed = node.pack(&|_| false);
                prop_assert_eq!(model::msgpack::Reader::new(&packed).raw().unwrap().len(), packed.len());
            }
        }
    }
}
