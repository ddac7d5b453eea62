//! The migrations that a role has applied, in order. New files are appended to this history, and files are undone from
//! its end.

use super::migration::Migration;
use super::{Programs, Release, Role};
use crate::shared::Shared;
use model::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A version that failed, was rolled back or is still being deployed, with the files applied only for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AbandonedRelease {
    pub release: Shared<Release>,
    pub files: BTreeSet<String>,
}

impl AbandonedRelease {
    pub fn new(release: &Shared<Release>) -> AbandonedRelease {
        AbandonedRelease { release: release.clone(), files: BTreeSet::new() }
    }
}

/// Parses a migration's version number from its path: `V1.2__add.sql` gives `[1, 2]`, preceded by the numbers of its
/// folders. None if the path has no number, or a folder has none: see `migration_record_name`.
pub fn migration_number(path: &str) -> Option<Vec<u128>> {
    let mut names = path.split_once('/').map_or(path, |(_, inner)| inner).split('/');
    let file = first_number(names.next_back()?);
    let mut number = Vec::new();
    for folder in names {
        number.extend(Some(first_number(folder)).filter(|parts| !parts.is_empty())?);
    }
    number.extend(file);
    (!number.is_empty()).then_some(number)
}

/// The name under which a file is recorded. Unnumbered folders do not affect the order, so they follow the file's name:
/// `migrations/seed/003_rows.sql` is `migrations/003_rows.sql (in seed)`.
pub fn migration_record_name(path: &str) -> String {
    let Some(((root, _), (_, file))) = path.split_once('/').zip(path.rsplit_once('/')) else { return path.to_owned() };
    let unnumbered: Vec<&str> = unnumbered_folders(path).collect();
    if unnumbered.is_empty() {
        return path.to_owned();
    }
    let numbered = folders(path).filter(|folder| !unnumbered.contains(folder));
    let kept: Vec<&str> = [root].into_iter().chain(numbered).chain([file]).collect();
    format!("{} (in {})", kept.join("/"), unnumbered.join(", "))
}

/// Returns the folders in a migration file's path, below `migrations`, whose names have no digits.
pub fn unnumbered_folders(path: &str) -> impl Iterator<Item = &str> {
    folders(path).filter(|folder| !folder.contains(|c: char| c.is_ascii_digit()))
}

fn folders(path: &str) -> impl Iterator<Item = &str> {
    path.rsplit_once('/').into_iter().flat_map(|(folders, _)| folders.split('/').skip(1))
}

/// The first digits in a name, and the groups of digits that follow them directly: not the 2 of `001_2fa`.
fn first_number(name: &str) -> Vec<u128> {
    let rest = name.trim_start_matches(|c: char| !c.is_ascii_digit());
    let (first, rest) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len()));
    let more = rest.strip_prefix(['.', '_', '-']).into_iter().flat_map(|rest| rest.split(['.', '_', '-']));
    [first].into_iter().chain(more).map_while(|digits| digits.parse().ok()).collect()
}

/// Checks that the unapplied migrations can run after the applied ones. New files with different contents may share a
/// number, and unnumbered files may come before all others: earlier releases accepted such roles, so they must stay
/// deployable to a new cluster.
///
/// Errors: `AlreadyExists` for a file that has run under another name, or whose number is taken; `Config`.
pub fn check_order(applied: &[Migration], files: &[Migration]) -> Result<()> {
    let (applied_names, names) = (names_of(applied), names_of(files));
    let mut last = applied.iter().filter_map(|file| Some((migration_number(&file.name)?, &file.name))).max();
    let missing: Vec<&Migration> = applied.iter().filter(|old| !names.contains(old.name.as_str())).collect();
    let highest_applied = last.clone();
    let mut count_by_digest = BTreeMap::<u64, usize>::new();
    files.iter().for_each(|file| *count_by_digest.entry(file.digest).or_default() += 1);
    let mut numbered = BTreeSet::new();
    for Migration { name, digest, .. } in files.iter().filter(|file| !applied_names.contains(file.name.as_str())) {
        let refused = |code, message: String, hint: &str| Err(Error::new(code, message).with_hint(hint));
        if let Some(old) = missing.iter().find(|old| old.digest == *digest && !old.is_half_undone) {
            let message = format!("migration {name} has run already as {}", old.name);
            return refused(Code::AlreadyExists, message, "give the file its old name back");
        }
        let Some(number) = migration_number(name) else {
            let follows_all = last.is_none() && missing.is_empty() && applied_names.last() < Some(&name.as_str());
            if follows_all && name.matches('/').count() <= 1 && count_by_digest[digest] == 1 {
                continue;
            }
            let message =
                format!("migration file {name} has no number, so it may duplicate another file or run out of order");
            return refused(Code::Config, message, "name it like 001_tables.sql, or move it out of migrations/");
        };
        let last_has_run = last == highest_applied;
        let is_copy = !numbered.insert((number.clone(), *digest));
        match last {
            Some((highest, other)) if number == highest && (is_copy || last_has_run) => {
                let message = format!("migration {name} has the same number as {other}");
                return refused(Code::AlreadyExists, message, "remove it if it is a copy, or give it a higher number");
            }
            Some((highest, other)) if number < highest => {
                let message = format!("new migration {name} has a lower number than {other}, which is applied");
                return refused(Code::Config, message, "remove it if it is a copy, or give it a higher number");
            }
            _ => last = Some((number, name)),
        }
    }
    Ok(())
}

fn names_of(files: &[Migration]) -> BTreeSet<&str> {
    files.iter().map(|file| file.name.as_str()).collect()
}

impl Programs {
    /// The migrations of a role that have run.
    pub fn applied_migrations(&self, role: &str) -> &[Migration] {
        self.migrated.get(role).map_or(&[], Vec::as_slice)
    }

    /// The applied migrations of an abandoned version that the current one lacks, last first. Empty during a rollout.
    pub fn leftover_migrations<'r>(&self, role: &'r Role) -> Vec<&'r Migration> {
        let Some(abandoned) = role.abandoned.as_ref().filter(|_| role.rollout.is_none()) else { return Vec::new() };
        let is_extra = |file: &&Migration| {
            let is_needed = role.current.as_ref().is_some_and(|current| current.migration(&file.name).is_some());
            abandoned.files.contains(&file.name) && !is_needed && !file.is_half_undone
        };
        let last = self.applied_migrations(&role.name).iter().rev().take_while(is_extra);
        last.map_while(|file| abandoned.release.migration(&file.name)).collect()
    }

    /// Returns the record to keep if this role version fails to deploy: the migrations that it is about to apply, and
    /// those left applied by an earlier failed version.
    pub(super) fn abandoned_release_on_failure(&self, role: &Role, release: &Shared<Release>) -> AbandonedRelease {
        let applied = names_of(self.applied_migrations(&role.name));
        let new = release.migrations.iter().filter(|file| !applied.contains(file.name.as_str()));
        let files = new.chain(self.leftover_migrations(role)).map(|file| file.name.clone()).collect();
        AbandonedRelease { release: release.clone(), files }
    }

    /// Checks that no migration was applied after the files that a rollback would undo. Errors: `InUse`.
    pub fn check_down_order(&self, role: &Role) -> Result<()> {
        let (Some(current), Some(previous)) = (&role.current, &role.previous) else { return Ok(()) };
        let is_undone =
            |file: &&Migration| current.migration(&file.name).is_some() && previous.migration(&file.name).is_none();
        let mut applied = self.applied_migrations(&role.name).iter();
        match (applied.find(is_undone), applied.find(|file| !is_undone(file))) {
            (Some(first), Some(later)) => {
                let message = format!("{} cannot be undone while the later {} is applied", first.name, later.name);
                Err(Error::new(Code::InUse, message).with_hint("roll back without down, or write a new migration"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each file is its name and its hash.
    fn check(applied: &[(&str, u64)], files: &[(&str, u64)]) -> String {
        let list = |files: &[(&str, u64)]| -> Vec<Migration> {
            let file = |&(name, digest): &(&str, u64)| Migration {
                name: format!("migrations/{name}.sql"),
                digest,
                has_down: false,
                is_half_undone: false,
            };
            files.iter().map(file).collect()
        };
        check_order(&list(applied), &list(files)).err().map_or(String::new(), |error| error.message)
    }

    #[test]
    fn numbers_are_parsed_in_the_styles_of_common_migration_tools() {
        let cases: [(&str, &[u128]); 10] = [
            ("001_tables.sql", &[1]),
            ("002_2fa.sql", &[2]),
            ("002_add_col_3.up.sql", &[2]),
            ("002 copy 2.sql", &[2]),
            ("V1.2__add_3.sql", &[1, 2]),
            ("V3__4_tables.sql", &[3]),
            ("2026-01-31-120000_add/up.sql", &[2026, 1, 31, 120_000]),
            ("v2/001.sql", &[2, 1]),
            ("old/001.sql", &[]),
            ("tables.sql", &[]),
        ];
        for (name, number) in cases {
            assert_eq!(migration_number(&format!("migrations/{name}")).unwrap_or_default(), number, "{name}");
        }
    }

    #[test]
    fn folders_without_a_number_do_not_affect_the_order() {
        let cases: [(&str, &str, &[u128]); 4] = [
            ("001_a.sql", "001_a.sql", &[1]),
            ("seed/003_a.sql", "003_a.sql (in seed)", &[3]),
            ("shop/v2/seed/1.sql", "v2/1.sql (in shop, seed)", &[2, 1]),
            ("seed/a.sql", "a.sql (in seed)", &[]),
        ];
        for (path, name, number) in cases {
            let recorded = migration_record_name(&format!("migrations/{path}"));
            assert_eq!(recorded, format!("migrations/{name}"));
            assert_eq!(migration_number(&recorded).unwrap_or_default(), number, "{path}");
            assert_eq!(migration_record_name(&recorded), recorded);
        }
    }

    #[test]
    fn only_migrations_with_new_and_higher_numbers_run() {
        let applied = [("1_a", 1), ("3_b", 3)];
        assert_eq!(check(&applied, &[("1_a", 1), ("3_b", 3), ("4_a_again", 1), ("10_c", 10)]), "");
        assert_eq!(check(&applied, &[("4_only", 4)]), "");
        for (files, words) in [
            (&[("1_a", 1), ("9_renamed", 3)][..], "has run already as migrations/3_b"),
            (&[("3_renamed_and_changed", 9)], "same number"),
            (&[("3_b", 3), ("3_b copy", 3)], "same number"),
            (&[("4_one", 4), ("04_copy", 4)], "same number"),
            (&[("2_late", 2)], "lower number"),
            (&[("seed", 2)], "no number"),
            (&[("old/7", 2)], "no number"),
        ] {
            assert!(check(&applied, files).contains(words), "{files:?}");
        }
    }

    #[test]
    fn unnumbered_files_run_unless_they_are_copies_or_out_of_order() {
        let files = [("init", 1), ("seed", 2), ("1_a", 3), ("1_b", 4), ("2_a", 5)];
        assert_eq!(check(&[], &files), "");
        assert_eq!(check(&files[..1], &files), "");
        assert!(check(&files[1..2], &files).contains("init.sql has no number"));
        assert!(check(&files[..3], &files).contains("same number"));
        assert!(check(&files[..1], &[("renamed_and_changed", 9)]).contains("no number"));
        assert!(check(&[], &[("cents", 1), ("1_cents", 1)]).contains("no number"));
        assert!(check(&[], &[("old/1", 1)]).contains("no number"));
    }

    #[test]
    fn applied_migrations_are_accepted_whatever_their_file_names() {
        let applied = [("seed", 1), ("2_a", 2), ("2_a copy", 2), ("old/9", 3)];
        assert_eq!(check(&applied, &[&applied[..], &[("3_new", 4)]].concat()), "");
    }
}
