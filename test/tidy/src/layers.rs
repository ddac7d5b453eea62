//! Checks that the folders of the module and of the SQL crates import only from lower layers, so that they have no
//! import cycles. Test code may import anything.

use crate::{Finding, Source};

/// The folders and files at the top of a crate. Its `lib.rs` is above all of them.
struct Layers {
    /// The crate's source folder.
    root: &'static str,
    /// From top to bottom; the crate's `lib.rs` describes each.
    order: &'static [&'static str],
}

const LAYERS: [Layers; 5] = [
    Layers {
        root: "src/module/src/",
        order: &[
            "functions",
            "start",
            "http",
            "pg",
            "governor",
            "mastership",
            "admin",
            "backup",
            "tasks",
            "vshard",
            "roles",
            "bulk",
            "query",
            "crud",
            "interactive",
            "schema",
            "placement",
            "moving",
            "router",
            "notifications",
            "storage",
            "access",
            "replication",
            "node",
            "local",
            "net",
            "bridge",
            "host",
        ],
    },
    Layers { root: "src/sql/src/", order: &["testing", "bridge", "expression"] },
    Layers {
        root: "src/sql-front/src/",
        order: &[
            "definitions",
            "statistics",
            "exec",
            "describe",
            "prepared",
            "routine",
            "open_cursors",
            "rights",
            "ddl",
            "dml",
            "point",
            "locking",
            "row_identity",
            "decimal_scale",
            "expand",
            "submission",
            "triggered",
            "parse",
            "body",
            "statement",
            "program",
            "time_literals",
            "trigger_call",
            "result_shape",
            "names",
            "params",
            "queries",
            "cache",
            "plain_numeric",
        ],
    },
    Layers {
        root: "src/sql-engine/src/",
        order: &[
            "query",
            "expression",
            "session",
            "explain",
            "planner",
            "lowering",
            "encode",
            "distribution",
            "run",
            "resolve",
            "rewrite",
            "plan",
            "columns",
        ],
    },
    Layers { root: "src/sql-functions/src/", order: &["functions", "limits", "letter_case", "types", "errors"] },
];

pub fn check(source: &Source) -> Vec<Finding> {
    LAYERS.iter().flat_map(|layers| layers.check(source)).collect()
}

/// Returns each layered folder, with a final slash, and its layers from top to bottom.
pub fn orders() -> impl Iterator<Item = (&'static str, &'static [&'static str])> {
    LAYERS.iter().map(|layers| (layers.root, layers.order))
}

impl Layers {
    fn check(&self, source: &Source) -> Vec<Finding> {
        let Some(module) = source.path.strip_prefix(self.root).and_then(module_of) else { return Vec::new() };
        let Some(own) = module.first().filter(|_| !module.contains(&"tests")) else { return Vec::new() };
        let Some(own_rank) = self.rank(own) else {
            return vec![Finding::new(
                source,
                1,
                format!("{own} is missing from the layers in test/tidy/src/layers.rs"),
            )];
        };
        let code = production_code(&source.text);
        let mut findings = Vec::new();
        for (start, path) in imports(&code, &module) {
            let Some(other) = path.first() else { continue };
            let message = match self.rank(other) {
                Some(rank) if rank >= own_rank => continue,
                Some(_) => format!("{own} imports {other}, which is a higher layer"),
                None => format!("{own} imports {other} from its parent module, which is above all its layers"),
            };
            findings.push(Finding::new(source, code[..start].matches('\n').count() + 1, message));
        }
        findings
    }

    fn rank(&self, layer: &str) -> Option<usize> {
        self.order.iter().position(|known| *known == layer)
    }
}

/// The module path of a file below a crate's source folder; None if it is not Rust.
fn module_of(file: &str) -> Option<Vec<&str>> {
    Some(file.strip_suffix(".rs")?.split('/').filter(|segment| !matches!(*segment, "mod" | "lib")).collect())
}

/// The text before the inline test module, with comment lines left empty.
fn production_code(text: &str) -> String {
    let code = text.split_once("#[cfg(test)]\nmod tests {").map_or(text, |(code, _)| code);
    code.lines().map(|line| if line.trim_start().starts_with("//") { "" } else { line }).collect::<Vec<_>>().join("\n")
}

fn is_in_name(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Finds the paths that begin with `crate` or `super`, in `use` declarations and inline. Returns the offset of each,
/// and its segments from the crate's root.
fn imports<'a>(code: &'a str, module: &[&'a str]) -> Vec<(usize, Vec<&'a str>)> {
    let mut found = Vec::new();
    for (start, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
        if !code[..start].ends_with(is_in_name) && !code[..start].ends_with("::") {
            read_tree(&code[start..], module.to_vec(), &mut |path| found.push((start, path)));
        }
    }
    found
}

/// Reads a path that continues `path` and may end in a group, such as `a::{b, c::{d, e}}`. Returns the text after it.
fn read_tree<'a>(mut text: &'a str, mut path: Vec<&'a str>, on_path: &mut dyn FnMut(Vec<&'a str>)) -> &'a str {
    while !text.starts_with('{') {
        let (name, rest) = text.split_at(text.find(|c| !is_in_name(c) && c != '*').unwrap_or(text.len()));
        match name {
            "crate" => path.clear(),
            "super" => _ = path.pop(),
            "self" | "" => {}
            name => path.push(name),
        }
        let Some(next) = rest.strip_prefix("::") else {
            on_path(path);
            return rest;
        };
        text = next;
    }
    // Each item follows the opening brace or a comma, and may be renamed with `as`.
    while let Some(item) = text.strip_prefix(['{', ',']) {
        text = read_tree(item.trim_start(), path.clone(), on_path).trim_start_matches(|c| c != ',' && c != '}');
    }
    text.strip_prefix('}').unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> Vec<String> {
        let source = Source { path: path.to_owned(), text: text.to_owned() };
        check(&source).into_iter().map(|finding| format!("{}: {}", finding.line, finding.what)).collect()
    }

    #[test]
    fn reports_only_imports_from_higher_layers() {
        let down = "use crate::host::Event;\nuse crate::storage::rows;\n// See crate::router.\n";
        assert_eq!(findings("src/module/src/storage/mod.rs", down), [""; 0]);
        let up = format!("{down}use crate::router;");
        assert_eq!(
            findings("src/module/src/storage/mod.rs", &up),
            ["4: storage imports router, which is a higher layer"]
        );
        assert_eq!(findings("src/module/src/lib.rs", "use crate::{host, net};"), [""; 0]);
        assert_eq!(findings("src/sql/src/expression.rs", "use crate::bridge::QueryLimits;").len(), 1);
        assert_eq!(findings("src/sql-functions/src/types.rs", "use crate::functions::convert;").len(), 1);
        assert_eq!(findings("src/sql-front/src/dml/mod.rs", "pub(in crate::dml) fn f() {}"), [""; 0]);
    }

    #[test]
    fn finds_every_form_of_import() {
        for text in [
            "crate::exec::run()",
            "use crate::{names::{A as B, C}, exec as e};",
            "use crate::{\n    exec::slots,\n    cache,\n};",
            "use super::super::exec::Execution;",
            "use super::{super::exec, select};",
        ] {
            let expected = ["1: dml imports exec, which is a higher layer"];
            assert_eq!(findings("src/sql-front/src/dml/insert.rs", text), expected, "{text}");
        }
        assert_eq!(findings("src/sql-front/src/dml/mod.rs", "use super::exec;").len(), 1);
        assert_eq!(findings("src/sql-front/src/dml/insert.rs", "use super::exec;"), [""; 0]);
    }

    #[test]
    fn reports_imports_from_the_parent_and_unlisted_layers() {
        assert_eq!(
            findings("src/sql-engine/src/encode.rs", "use crate::QueryOutput;"),
            ["1: encode imports QueryOutput from its parent module, which is above all its layers"]
        );
        assert_eq!(
            findings("src/module/src/new/mod.rs", ""),
            ["1: new is missing from the layers in test/tidy/src/layers.rs"]
        );
    }

    #[test]
    fn test_code_may_import_anything() {
        assert_eq!(findings("src/sql-engine/src/tests/mod.rs", "use crate::query;"), [""; 0]);
        assert_eq!(findings("src/sql/src/bridge.rs", "#[cfg(test)]\nmod tests {\n    use crate::testing;\n}"), [""; 0]);
    }
}
