//! Checks that the list of callable functions, `src/module/src/functions.rs`, agrees with the trampolines, the Lua
//! table that `picodata.help()` prints, and the documentation.

use crate::{Finding, Source};
use std::collections::BTreeSet;

const LIST: &str = "src/module/src/functions.rs";
const TRAMPOLINES: &str = "src/trampolines/src/lib.rs";
const FACADE: &str = "lua/picodata/facade.lua";
const PACKAGE: &str = "picodata.";
const PEERS: &str = "picodata.peer.";

/// Functions that exist only in Lua: one starts the instance, the other prints the Lua table.
const LUA_ONLY: &str = "start";
const NOT_IN_HELP: &str = "help";

/// Returns the quoted string after each `start`, without the prefix `picodata.`.
fn quoted<'a>(text: &'a str, start: &str, quote: char) -> BTreeSet<&'a str> {
    let names = text.match_indices(start).filter_map(|(at, _)| text[at + start.len()..].split(quote).next());
    names.map(|name| name.strip_prefix(PACKAGE).unwrap_or(name)).collect()
}

fn last(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

/// The names in the `trampolines!` lists.
fn symbols(text: &str) -> BTreeSet<&str> {
    let lists = text.split("\ntrampolines! {").skip(1).filter_map(|rest| rest.split('}').next());
    lists.flat_map(str::split_whitespace).collect()
}

pub fn check(sources: &[Source]) -> Vec<Finding> {
    let text = |path: &str| sources.iter().find(|source| source.path == path).map_or("", |source| &source.text);
    let users = quoted(text(LIST), "(\"", '"');
    let module = sources.iter().filter(|source| source.path.starts_with("src/module/src/"));
    let peers = module.flat_map(|source| quoted(&source.text, &format!(": &str = \"{PEERS}"), '"'));
    let known: BTreeSet<&str> =
        users.iter().copied().chain(peers).map(last).filter(|name| !["", LUA_ONLY].contains(name)).collect();
    let helped = quoted(text(FACADE), "\n    {'", '\'');
    let pages = sources.iter().filter(|source| source.path == "README.md" || source.path.starts_with("docs/"));
    let pages: Vec<&str> = pages.map(|source| source.text.as_str()).collect();
    let is_documented = |name: &str| {
        let forms = ["(", "{", "`"].map(|after| format!("{}{after}", last(name)));
        pages.iter().any(|page| forms.iter().any(|form| page.contains(form)))
    };

    let finding = |path: &str, what: String| Finding { path: path.to_owned(), line: 1, what };
    let mut findings = Vec::new();
    for name in known.symmetric_difference(&symbols(text(TRAMPOLINES))) {
        findings.push(finding(TRAMPOLINES, format!("{name} is not both a trampoline and a function")));
    }
    for name in users.symmetric_difference(&helped).filter(|name| **name != NOT_IN_HELP) {
        findings.push(finding(FACADE, format!("{name} is not both in the Lua table and a function for users")));
    }
    for name in users.iter().filter(|name| !is_documented(name)) {
        findings.push(finding("README.md", format!("no page has picodata.{name}")));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(path: &str, text: &str) -> Source {
        Source { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn finds_functions_missing_from_a_list() {
        let mut sources = [
            source(LIST, "(\"picodata.start\", a),\n(\"picodata.crud.get\", a),\n(\"picodata.sql\", b),"),
            source("src/module/src/a.rs", "const JOIN_RPC: &str = \"picodata.peer.join\";"),
            source(TRAMPOLINES, "\ntrampolines! {\n    sql join\n}\n\ntrampolines! {\n    get\n}\n"),
            source(FACADE, "\n    {'start', ''},\n    {'sql', ''},\n    {'crud.get', ''},"),
            source("docs/a.md", "`start{}`, `sql(text)` and `get`"),
        ];
        assert!(check(&sources).is_empty(), "{:?}", check(&sources));
        sources[2].text = sources[2].text.replace("join", "leave");
        assert_eq!(check(&sources).len(), 2);
        sources[3].text.push_str("\n    {'more', ''},");
        assert_eq!(check(&sources).len(), 3);
        sources[4].text.clear();
        assert_eq!(check(&sources).len(), 6);
    }
}
