//! Checks that each folder of the module imports only from lower layers.

use crate::{Finding, Source};

const MODULE: &str = "src/module/src/";

/// The layers from top to bottom; `src/module/src/lib.rs` describes each.
const LAYERS: [&str; 22] = [
    "lib",
    "functions",
    "start",
    "governor",
    "mastership",
    "admin",
    "tasks",
    "roles",
    "query",
    "crud",
    "schema",
    "placement",
    "moving",
    "router",
    "storage",
    "access",
    "replication",
    "node",
    "local",
    "net",
    "bridge",
    "host",
];

fn rank(folder: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| *layer == folder)
}

pub fn check(source: &Source) -> Vec<Finding> {
    let Some(path) = source.path.strip_prefix(MODULE).filter(|_| source.extension() == "rs") else { return Vec::new() };
    let folder = path.split('/').next().unwrap_or(path).trim_end_matches(".rs");
    let Some(own) = rank(folder) else {
        return vec![Finding::new(source, 1, format!("{folder} has no place among the layers"))];
    };
    let mut findings = Vec::new();
    for (at, line) in source.text.lines().enumerate().filter(|(_, line)| !line.trim_start().starts_with("//")) {
        for (start, word) in line.match_indices("crate::") {
            let rest = &line[start + word.len()..];
            let name = rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or("");
            if rest.starts_with('{') {
                findings.push(Finding::new(source, at + 1, "name one folder in each use crate::"));
            } else if rank(name).is_some_and(|other| other < own) {
                findings.push(Finding::new(source, at + 1, format!("{name} stands above {folder}")));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> Vec<String> {
        let source = Source { path: path.to_owned(), text: text.to_owned() };
        check(&source).into_iter().map(|finding| finding.what).collect()
    }

    #[test]
    fn reports_only_imports_from_higher_layers() {
        let down = "use crate::host::Event;\nuse crate::storage::rows;\n// See crate::router.\n";
        assert_eq!(findings("src/module/src/storage/mod.rs", down), [""; 0]);
        assert_eq!(findings("src/module/src/storage/mod.rs", "use crate::router;"), ["router stands above storage"]);
        assert_eq!(findings("src/module/src/mastership.rs", "crate::start::run()"), ["start stands above mastership"]);
        assert_eq!(findings("src/module/src/new/mod.rs", ""), ["new has no place among the layers"]);
        assert_eq!(findings("src/module/src/lib.rs", "use crate::{host, net};").len(), 1);
        assert_eq!(findings("src/sql/src/lib.rs", "use crate::{front};"), [""; 0]);
    }
}
