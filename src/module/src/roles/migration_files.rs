//! The migrations that a deploy brings. Those that have run are recognised; all others are checked before any runs.

use super::package::{MigrationText, Package};
use super::steps;
use catalog::State;
use catalog::op::FORMAT_7;
use catalog::programs::history::{check_order, number_of};
use catalog::programs::migration::Migration;
use model::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_64;

/// Words in the names of files that lie among migrations and are none.
const SUSPECT_WORDS: [&str; 16] = [
    "down",
    "downgrade",
    "undo",
    "rollback",
    "revert",
    "teardown",
    "uninstall",
    "drop",
    "reset",
    "clean",
    "cleanup",
    "copy",
    "old",
    "orig",
    "bak",
    "backup",
];

/// The migrations of a package in their order. A new file without statements does not count yet.
///
/// Errors: `Config`, `Syntax`, `Unsupported`, `AlreadyExists`.
pub fn list(package: &Package, state: &State, role: &str) -> Result<Vec<Migration>> {
    let is_up = |path: &&str| {
        let path = path.to_ascii_lowercase();
        path.starts_with("migrations/") && path.ends_with(".sql") && !path.ends_with(".down.sql")
    };
    let mut names: Vec<&str> = package.paths()?.into_iter().filter(is_up).collect();
    names.sort_by_cached_key(|name| (number_of(name), digit_groups(name)));
    let numbers: Vec<_> = names.iter().map(|name| number_of(name)).collect();
    let (applied, mut files) = (state.programs.applied(role), Vec::new());
    let mut suspect = None;
    for (at, name) in names.into_iter().enumerate() {
        let is_shared = numbers[..at].last() == Some(&numbers[at]) || numbers.get(at + 1) == Some(&numbers[at]);
        if (is_shared || numbers[at].is_none()) && is_suspect(name) && applied.iter().all(|old| old.name != name) {
            suspect = Some(name);
        }
        let file = match applied.iter().find(|known| known.name == name) {
            Some(known) => recognise(package, state, role, known).map(Some),
            None => check_new(package, state, name),
        };
        files.extend(file.map_err(|error| error.about(name))?);
    }
    // A renamed file is found by its hash, which older records have in another form.
    let mut compared = files.clone();
    let missing: Vec<&Migration> =
        applied.iter().filter(|old| files.iter().all(|file| file.name != old.name)).collect();
    for file in
        compared.iter_mut().filter(|file| !missing.is_empty() && applied.iter().all(|old| old.name != file.name))
    {
        let earlier = package.earlier_up(&file.name)?.as_deref().map(earlier_digests);
        if let Some(old) = missing.iter().find(|old| earlier.is_some_and(|digests| digests.contains(&old.digest))) {
            file.digest = old.digest;
        }
    }
    check_order(applied, &compared)?;
    let Some(name) = suspect else { return Ok(files) };
    let message = format!("{name} has no number of its own, and its name looks like that of a way down or a copy");
    let hint =
        "name a way down NAME.down.sql, give a migration its own number, and move anything else out of migrations/";
    Err(Error::new(Code::Config, message).with_hint(hint))
}

/// Orders files with the same number: `v1_step2.sql` runs before `v1_step10.sql`.
fn digit_groups(name: &str) -> Vec<u128> {
    name.split(|c: char| !c.is_ascii_digit()).filter_map(|digits| digits.parse().ok()).collect()
}

/// Several tools give a way down the number of its way up: `001.undo.sql`, `001_a.rollback.sql`, or Flyway's `U1__a.sql`.
fn is_suspect(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let after_u = name.rsplit('/').next().and_then(|file| file.strip_prefix('u'));
    after_u.is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
        || name.split(|c: char| !c.is_ascii_alphabetic()).any(|word| SUSPECT_WORDS.contains(&word))
}

fn check_new(package: &Package, state: &State, name: &str) -> Result<Option<Migration>> {
    let refused = |message: &str, hint: &str| Err(Error::new(Code::Config, message).with_hint(hint));
    if ["/down.sql", "_down.sql", "-down.sql"].iter().any(|end| name.to_ascii_lowercase().ends_with(end)) {
        let message = "its name looks like that of a way down, and it would run on the way up";
        return refused(message, "name a way down NAME.down.sql, and any other file otherwise");
    }
    let MigrationText { up, down, normalized, refusal, has_inner_comment } = package.migration(name)?;
    if let Some(refusal) = refusal {
        return Err(Error::from_text(Code::Config, &refusal));
    }
    match &down {
        _ if !up.is_empty() => {}
        Some(down) if !down.is_empty() => {
            return refused("all its statements are in its way down", "write the statements up before `-- down`");
        }
        _ => return Ok(None),
    }
    let digest = if state.format >= FORMAT_7 {
        digest_of(&normalized)
    } else if package.earlier_up(name)?.as_ref() == Some(&up) {
        digest_of(&up.join(";"))
    } else {
        let message = "instances of the older build would read it differently";
        return refused(message, "finish the upgrade of the cluster first");
    };
    let (steps_up, has_down) = (steps::of(up, true)?, down.is_some());
    steps::of(down.unwrap_or_default(), true)?;
    if let Some(object) = steps::created_in_vain(&steps_up).filter(|_| has_inner_comment && !has_down) {
        let message = format!("it creates {object} and drops it again, so one of its comments may begin the way down");
        return refused(&message, "write `-- down` alone on a line where the way down begins, or at the end");
    }
    Ok(Some(Migration { name: name.to_owned(), digest, has_down, is_half_undone: false }))
}

/// A file with the name of one that has run. It gets the recorded hash if it has the same statements.
fn recognise(package: &Package, state: &State, role: &str, known: &Migration) -> Result<Migration> {
    let (name, text) = (&known.name, package.migration(&known.name)?);
    let mut file = Migration {
        name: name.clone(),
        digest: digest_of(&text.normalized),
        has_down: text.down.is_some(),
        is_half_undone: false,
    };
    steps::of(text.down.unwrap_or_default(), true)?;
    if file.digest == known.digest {
        return Ok(file);
    }
    let earlier = package.earlier_up(name)?;
    if earlier.as_deref().is_some_and(|up| earlier_digests(up).contains(&known.digest)) {
        // An older build may have run the way down too, behind a marker that it did not know.
        file.has_down &= earlier == Some(text.up);
        file.digest = known.digest;
    } else if deployed_text(state, role, known)?.is_some_and(|deployed| deployed.normalized == text.normalized) {
        file.digest = known.digest;
    }
    Ok(file)
}

/// The text of a recorded migration in the role's current version, which tells more than an older hash does.
fn deployed_text(state: &State, role: &str, known: &Migration) -> Result<Option<MigrationText>> {
    let current = state.programs.roles.get(role).and_then(|role| role.current.as_ref());
    let release =
        current.filter(|release| release.migration(&known.name).is_some_and(|its| its.digest == known.digest));
    release.map(|release| Package::stored(&state.programs, release.archive)?.migration(&known.name)).transpose()
}

fn digest_of(text: &str) -> u64 {
    xxh3_64(text.as_bytes())
}

/// The hashes that builds before format 7 recorded for these statements: as they are, with LF, and with CRLF.
fn earlier_digests(up: &[String]) -> [u64; 3] {
    let text = up.join(";");
    let with_lf = text.replace("\r\n", "\n");
    [digest_of(&text), digest_of(&with_lf), digest_of(&with_lf.replace('\n', "\r\n"))]
}
