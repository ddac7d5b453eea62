//! Checks the tables that list crates, dependencies, layers, options and settings against the code.
//!
//! A table is found by its column titles, so a page can be rearranged. Other tests check the remaining lists: `docs.rs`
//! the error codes, `functions.rs` the functions, and the cluster tests the system tables, metrics and commands.

use crate::docs::crate_names;
use crate::markdown::{Table, code_spans, tables};
use crate::{Finding, Source, layers};
use std::collections::{BTreeMap, BTreeSet};

pub fn check(sources: &[Source]) -> Vec<Finding> {
    let checks = [check_crates, check_dependencies, check_layers, check_options, check_settings];
    checks.iter().flat_map(|check| check(sources).unwrap_or_else(|missing| vec![missing])).collect()
}

/// The findings of one check, or the file or table whose absence has stopped it.
type Checked = Result<Vec<Finding>, Finding>;

fn file<'a>(sources: &'a [Source], path: &str) -> Result<&'a Source, Finding> {
    let missing = || Finding { path: path.to_owned(), line: 1, what: "is missing".into() };
    sources.iter().find(|source| source.path == path).ok_or_else(missing)
}

/// Returns the page's first table that has a column with this title, and the column's position.
fn table_with<'a>(page: &'a Source, title: &str) -> Result<(Table<'a>, usize), Finding> {
    let found = tables(page).into_iter().find_map(|table| table.column(title).map(|column| (table, column)));
    found.ok_or_else(|| Finding::new(page, 1, format!("has no table with the column \"{title}\"")))
}

/// Reports the names that only the page or only the code has.
fn compare(page: &Source, line: usize, listed: &BTreeSet<&str>, actual: &BTreeSet<&str>) -> Vec<Finding> {
    let missing = actual.difference(listed).map(|name| format!("does not list {name}"));
    let extra = listed.difference(actual).map(|name| format!("lists {name}, unlike the code"));
    missing.chain(extra).map(|what| Finding::new(page, line, what)).collect()
}

/// Returns the keys and values in one section of a `Cargo.toml`, with `name.workspace` shortened to `name`.
fn section<'a>(manifest: &'a Source, title: &str) -> Vec<(&'a str, &'a str)> {
    let lines = manifest.text.lines().skip_while(|line| *line != title).skip(1);
    let entries = lines.take_while(|line| !line.starts_with('[')).filter(|line| !line.starts_with(['#', ' ']));
    let pairs = entries.filter_map(|line| line.split_once(" = "));
    pairs.map(|(key, value)| (key.trim_end_matches(".workspace"), value)).collect()
}

/// Checks that each crate has a row, whose column `uses` has the crates that it depends on.
fn check_crates(sources: &[Source]) -> Checked {
    let page = file(sources, "docs/architecture/README.md")?;
    let (table, uses) = table_with(page, "uses")?;
    let crates = crate_names(sources);
    // A dependency's key may differ from the name of its crate's folder.
    let crate_of_key: BTreeMap<&str, &str> = section(file(sources, "Cargo.toml")?, "[workspace.dependencies]")
        .into_iter()
        .filter_map(|(key, value)| Some((key, value.split_once("path = \"src/")?.1.split('"').next()?)))
        .collect();
    let mut findings = compare(page, 1, &table.names().into_iter().collect(), &crates);
    for row in &table.rows {
        let Some(name) = code_spans(row.cell(0)).find(|name| crates.contains(name)) else { continue };
        let dependencies = section(file(sources, &format!("src/{name}/Cargo.toml"))?, "[dependencies]");
        let actual = dependencies.iter().filter_map(|(key, _)| crate_of_key.get(key).copied()).collect();
        let mut listed: BTreeSet<&str> = code_spans(row.cell(uses)).collect();
        if row.cell(uses).starts_with("all but ") {
            listed = crates.iter().copied().filter(|other| *other != name && !listed.contains(other)).collect();
        }
        findings.extend(compare(page, row.line, &listed, &actual));
    }
    Ok(findings)
}

/// Checks that each third-party crate of the workspace has its reason.
fn check_dependencies(sources: &[Source]) -> Checked {
    let page = file(sources, "docs/architecture/dependencies.md")?;
    let (table, _) = table_with(page, "why")?;
    let dependencies = section(file(sources, "Cargo.toml")?, "[workspace.dependencies]");
    // An entry with `package` is a crate of this workspace, or a second version of another entry.
    let actual = dependencies.into_iter().filter(|(_, value)| !value.contains("package = ")).map(|(key, _)| key);
    Ok(compare(page, 1, &table.names().into_iter().collect(), &actual.collect()))
}

/// Checks that the tables of layers have the order that `layers.rs` enforces, and that each layer exists.
fn check_layers(sources: &[Source]) -> Checked {
    let mut findings = Vec::new();
    for (folder, order) in layers::orders() {
        let exists = |layer: &str| {
            let (own_file, own_folder) = (format!("{folder}{layer}.rs"), format!("{folder}{layer}/"));
            sources.iter().any(|source| source.path == own_file || source.path.starts_with(&own_folder))
        };
        let list = file(sources, "test/tidy/src/layers.rs")?;
        let gone = order.iter().filter(|layer| !exists(layer));
        findings.extend(gone.map(|layer| Finding::new(list, 1, format!("{folder} has no {layer}"))));
        findings.extend(check_order(file(sources, &format!("{folder}lib.rs"))?, order));
        if folder.starts_with("src/module/") {
            findings.extend(check_order(file(sources, "docs/architecture/module.md")?, order));
        }
    }
    Ok(findings)
}

/// Checks that one table of the page lists exactly these layers, in this order.
fn check_order(page: &Source, order: &[&str]) -> Option<Finding> {
    let has_order = |table: &Table<'_>| {
        table.names().iter().map(|name| name.trim_end_matches('/').trim_end_matches(".rs")).eq(order.iter().copied())
    };
    let what = format!("needs a table of these layers: {}", order.join(", "));
    (!tables(page).iter().any(has_order)).then(|| Finding::new(page, 1, what))
}

/// Checks that the options of `picodata.start` are those of `boot::config::KEYS`.
fn check_options(sources: &[Source]) -> Checked {
    let page = file(sources, "docs/options.md")?;
    let code = &file(sources, "src/boot/src/config.rs")?.text;
    let list = code.split("pub const KEYS").nth(1).and_then(|rest| rest.split("\n];").next()).unwrap_or("");
    let actual = list.split(" name: \"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    let listed = tables(page).into_iter().filter(|t| t.column("default").is_some()).flat_map(|t| t.names());
    // The keys within an option, such as `http.listen`, are not in that list.
    Ok(compare(page, 1, &listed.filter(|name| !name.contains('.')).collect(), &actual))
}

/// Checks the names, defaults and limits of the settings against the macro `settings!` of the catalog.
fn check_settings(sources: &[Source]) -> Checked {
    let page = file(sources, "docs/settings.md")?;
    let code = &file(sources, "src/catalog/src/settings.rs")?.text;
    let list = code.split("\nsettings! {").nth(1).and_then(|rest| rest.split("\n}").next()).unwrap_or("");
    let actual: Vec<String> = list.lines().filter_map(describe_setting).collect();
    let mut listed = Vec::new();
    for table in tables(page) {
        let [Some(default), Some(min), Some(max)] = ["default", "minimum", "maximum"].map(|t| table.column(t)) else {
            continue;
        };
        for row in &table.rows {
            let cells = [0, default, min, max].map(|column| row.cell(column).replace(['`', ','], ""));
            listed.push(cells.join(" ").trim_end().to_owned());
        }
    }
    Ok(compare(page, 1, &listed.iter().map(String::as_str).collect(), &actual.iter().map(String::as_str).collect()))
}

/// Turns `A = "a", Integer { default: 2, min: 1, max: 1 << 4 };` into `a 2 1 16`.
fn describe_setting(line: &str) -> Option<String> {
    let (name, kind) = line.split_once(" = \"")?.1.split_once('"')?;
    let fields = kind.split_once("{ ")?.1.split_once(" }")?.0;
    let mut words = vec![name.to_owned()];
    for field in fields.split(", ") {
        let value = field.split_once(": ")?.1.replace('_', "");
        let power = value.strip_prefix("1 << ").and_then(|shift| shift.parse::<u32>().ok());
        words.push(power.map_or(value, |shift| (1_u64 << shift).to_string()));
    }
    Some(words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(check: fn(&[Source]) -> Checked, files: &[(&str, &str)]) -> Vec<String> {
        let sources: Vec<_> =
            files.iter().map(|&(path, text)| Source { path: path.into(), text: text.into() }).collect();
        check(&sources).unwrap_or_else(|missing| vec![missing]).into_iter().map(|finding| finding.what).collect()
    }

    #[test]
    fn crates_and_their_uses_follow_the_manifests() {
        let of_rows = |rows: &str| {
            let page = format!("| crate | uses |\n|---|---|\n| `a` | |\n{rows}");
            let root = "[workspace.dependencies]\nfirst = { path = \"src/a\" }\nc = { path = \"src/c\" }";
            let b = "[dependencies]\nfirst.workspace = true\nserde = \"1\"\n[dev-dependencies]\nc.workspace = true";
            let manifests =
                [("Cargo.toml", root), ("src/a/Cargo.toml", ""), ("src/b/Cargo.toml", b), ("src/c/Cargo.toml", "")];
            findings(check_crates, &[&manifests[..], &[("docs/architecture/README.md", page.as_str())]].concat())
        };
        assert_eq!(of_rows("| `b` | `a` |\n| `c` | |"), [""; 0]);
        assert_eq!(of_rows("| `b` | all but `c` |\n| `c` | |"), [""; 0]);
        assert_eq!(of_rows("| `b` | `c` |\n| `c` | |"), ["does not list a", "lists c, unlike the code"]);
        assert_eq!(of_rows("| `b` | `a` |"), ["does not list c"]);
    }

    #[test]
    fn every_third_party_crate_has_a_row() {
        let manifest = "[workspace.dependencies]\na = { package = \"our-a\" }\n# x = y\nlog = \"1\"\nrmp = \"1\"";
        let page = ("docs/architecture/dependencies.md", "| crate | why |\n|---|---|\n| `log` | |");
        assert_eq!(findings(check_dependencies, &[page, ("Cargo.toml", manifest)]), ["does not list rmp"]);
        assert_eq!(findings(check_dependencies, &[(page.0, "")]), ["has no table with the column \"why\""]);
    }

    #[test]
    fn layers_must_be_complete_and_in_order() {
        let page = Source { path: "a.md".into(), text: "| | |\n|---|---|\n| `a.rs` | |\n| `b/`, `c/` | |".into() };
        assert_eq!(check_order(&page, &["a", "b", "c"]), None);
        assert!(check_order(&page, &["a", "c", "b"]).is_some());
        assert!(check_order(&page, &["a", "b", "c", "d"]).is_some());
    }

    #[test]
    fn options_are_read_from_tables_with_defaults() {
        let code = "pub const KEYS: &[O] = &[\n    O { name: \"a\" },\n    O {\n        name: \"b\",\n    },\n];";
        let page = "| name | default |\n|---|---|\n| `a` | |\n\n| option | can it change? |\n|---|---|\n| `b` | |";
        let files = [("src/boot/src/config.rs", code), ("docs/options.md", page)];
        assert_eq!(findings(check_options, &files), ["does not list b"]);
    }

    #[test]
    fn settings_have_their_defaults_and_limits() {
        let code = "\nsettings! {\n    A = \"a\", Integer { default: 1_000, min: 1, max: 1 << 20 };\n    \
                    B = \"b\", Boolean { default: true };\n}";
        let with_maximum = |max: &str| {
            let header = "| name | default | minimum | maximum |\n|---|---|---|---|";
            let page = format!("{header}\n| `a` | 1000 | 1 | {max} |\n| `b` | true | | |");
            findings(check_settings, &[("src/catalog/src/settings.rs", code), ("docs/settings.md", &page)])
        };
        assert_eq!(with_maximum("1,048,576"), [""; 0]);
        assert_eq!(with_maximum("9"), ["does not list a 1000 1 1048576", "lists a 1000 1 9, unlike the code"]);
    }
}
