//! Parses statements about users, roles and privileges: CREATE, ALTER and DROP of users and roles, GRANT, REVOKE, OWNER
//! TO, REASSIGN OWNED and DROP OWNED.

use crate::parse::ddl::routine::ROUTINE_KEYWORDS;
use crate::parse::name_scope::NameKind;
use crate::parse::tokens::current_user::CURRENT_USER;
use crate::parse::{StatementParser, default_privileges, session_defaults};
use crate::statement::{AccessStatement, Password, RoutineName};
use model::access::SchemaContents;
use model::{AccessChange, AuditScope, Code, Error, PasswordVerifier, PrivilegeTarget, Result, Rights};
use sql_syntax::Name;
use sql_syntax::position::syntax_error;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::Token;

/// Synonyms: each of them means a role, with or without LOGIN.
const KINDS: [&str; 3] = ["USER", "ROLE", "GROUP"];
/// Every instance applies a batch without yielding, and copies the list of roles for each of its changes.
const BATCH_CHANGES_MAX: usize = 100;
const BATCH_HINT: &str = "GRANT and REVOKE can run together with each other; any other change of users runs alone";

/// Parses a statement about users and privileges; None for any other statement.
pub(crate) fn access_statement(source: &mut StatementParser) -> Result<Option<AccessStatement>> {
    let word = |at: usize, spelled: &str| source.is_word_at(at, spelled);
    let is_role = KINDS.iter().any(|kind| word(1, kind));
    let gives_owner = || word(index_after_name(source), "OWNER") && word(index_after_name(source) + 1, "TO");
    let (mut named, mut ignored_privileges) = (NamedObjects::default(), Vec::new());
    let statement = if word(0, "GRANT") {
        grant(source, &mut named, &mut ignored_privileges)?.into()
    } else if word(0, "REVOKE") {
        revoke(source, &mut named, &mut ignored_privileges)?.into()
    } else if word(0, "REASSIGN") {
        reassign(source)?.into()
    } else if word(1, "USER") && word(2, "MAPPING") && (word(3, "FOR") || word(3, "IF")) {
        return Err(source.unsupported("USER MAPPING", None));
    } else if word(0, "CREATE") && is_role {
        create(source)?
    } else if word(0, "ALTER") && is_role {
        alter(source)?
    } else if word(0, "DROP") && is_role {
        drop(source)?.into()
    } else if word(0, "DROP") && word(1, "OWNED") {
        drop_owned(source)?
    } else if word(0, "ALTER") && word(1, "DEFAULT") && word(2, "PRIVILEGES") {
        default_privileges::parse(source, &mut ignored_privileges)?.into()
    } else if word(0, "ALTER") && gives_owner() {
        set_owner(source, &mut named.routines)?.into()
    } else {
        return Ok(None);
    };
    let databases = [named.databases, statement.databases].concat();
    Ok(Some(AccessStatement {
        routines: named.routines,
        grantors: named.grantors,
        databases,
        ignored_privileges,
        ..statement
    }))
}

/// The names in a GRANT or REVOKE that are checked when it runs.
#[derive(Default)]
struct NamedObjects {
    routines: Vec<RoutineName>,
    databases: Vec<Vec<String>>,
    grantors: Vec<String>,
}

/// Joins a GRANT or REVOKE with those that follow it in the text.
pub(super) fn join_following_grants(source: &mut StatementParser, first: &mut AccessStatement) -> Result<()> {
    let mut changes = vec![first.change.clone()];
    while source.take_semicolons() {
        let at = source.position();
        let can_join = |next: &AccessStatement| first.change.is_grant_or_revoke() && next.change.is_grant_or_revoke();
        let Some(next) = access_statement(source)?.filter(can_join) else {
            let error = syntax_error("a second statement begins: send one statement per call", source.text, at);
            return Err(error.with_hint(BATCH_HINT));
        };
        if changes.len() == BATCH_CHANGES_MAX {
            let message = format!("at most {BATCH_CHANGES_MAX} GRANT and REVOKE statements can run together");
            return Err(Error::new(Code::LimitExceeded, message).with_hint("name several objects or roles in each"));
        }
        changes.push(next.change);
        first.routines.extend(next.routines);
        first.databases.extend(next.databases);
        first.grantors.extend(next.grantors);
        first.ignored_privileges.extend(next.ignored_privileges);
    }
    if changes.len() > 1 {
        first.change = AccessChange::Batch(changes);
    }
    Ok(())
}

/// Returns the index of the first token after the name in `ALTER kind [IF EXISTS] [schema.]name[(types)] ...`.
pub(super) fn index_after_name(source: &StatementParser) -> usize {
    let name = if source.is_word_at(2, "IF") && source.is_word_at(3, "EXISTS") { 4 } else { 2 };
    let token = |at: usize| &source.parser.peek_nth_token_ref(at).token;
    let mut at = name + 1;
    while *token(at) == Token::Period && at < name + 5 {
        at += 2;
    }
    let mut depth = 0;
    loop {
        match token(at) {
            Token::LParen => depth += 1,
            Token::RParen if depth > 0 => depth -= 1,
            Token::EOF => return at,
            _ if depth == 0 => return at,
            _ => {}
        }
        at += 1;
    }
}

pub(super) fn take_any(source: &mut StatementParser, words: &[&'static str]) -> Option<&'static str> {
    words.iter().copied().find(|word| source.take_word(word))
}

pub(super) fn parse_list<T>(
    source: &mut StatementParser,
    mut item: impl FnMut(&mut StatementParser) -> Result<T>,
) -> Result<Vec<T>> {
    let mut items = vec![item(source)?];
    while source.parser.consume_token(&Token::Comma) {
        items.push(item(source)?);
    }
    Ok(items)
}

/// Parses a role name, or CURRENT_USER or one of its synonyms.
pub(super) fn parse_role(source: &mut StatementParser) -> Result<String> {
    if take_any(source, &["CURRENT_USER", "SESSION_USER", "CURRENT_ROLE"]).is_some() {
        return Ok(CURRENT_USER.into());
    }
    source.name().map(|name| name.text)
}

fn grantee(source: &mut StatementParser) -> Result<String> {
    source.take_word("GROUP");
    parse_role(source)
}

pub(super) fn parse_roles(source: &mut StatementParser) -> Result<Vec<String>> {
    parse_list(source, grantee)
}

/// Parses the name of a table, a view or a sequence, optionally schema-qualified.
fn object(source: &mut StatementParser) -> Result<String> {
    source.object_name().map(|name| name.text)
}

/// The privileges or roles that a GRANT or REVOKE lists.
enum Granted {
    Rights(Rights, Vec<PrivilegeTarget>),
    Roles(Vec<String>),
}

fn granted(source: &mut StatementParser, named: &mut NamedObjects, ignored: &mut Vec<String>) -> Result<Granted> {
    let names = parse_granted_names(source)?;
    if !source.take_word("ON") {
        return Ok(Granted::Roles(names.into_iter().map(|name| name.text).collect()));
    }
    Ok(Granted::Rights(rights_of(source, names, ignored)?, targets(source, named)?))
}

/// Parses a list of privileges or roles.
pub(super) fn parse_granted_names(source: &mut StatementParser) -> Result<Vec<Name>> {
    parse_list(source, |source| {
        let name = source.name()?;
        if name.text == "all" {
            source.take_word("PRIVILEGES");
        }
        if source.parser.peek_token_ref().token == Token::LParen {
            let error = source.unsupported("a privilege on single columns", name.at);
            return Err(error.with_hint("create a view of these columns and grant SELECT on it"));
        }
        Ok(name)
    })
}

pub(super) fn rights_of(source: &StatementParser, mut names: Vec<Name>, ignored: &mut Vec<String>) -> Result<Rights> {
    // `pg_dump` lists these two for a role that has all privileges but one. Only a table's owner has them here.
    let is_of_owner = |name: &Name| ["references", "trigger"].contains(&name.text.as_str());
    if !names.iter().all(is_of_owner) {
        ignored.extend(names.extract_if(.., |name| is_of_owner(name)).map(|name| name.text.to_uppercase()));
    }
    let right = |name: &Name| {
        match name.text.as_str() {
        "all" => Ok(Rights::ALL),
        text => Rights::from_name(text).ok_or_else(|| {
            source.unsupported(&format!("the privilege {}", text.to_uppercase()), name.at).with_hint(
                "the privileges are SELECT, INSERT, UPDATE, DELETE, TRUNCATE; USAGE on sequences; EXECUTE on procedures; \
                 USAGE and CREATE on schemas; CONNECT, CREATE and TEMPORARY on the database",
            )
        }),
    }
    };
    names.iter().map(right).try_fold(Rights::NONE, |all, right| right.map(|right| all.with(right)))
}

fn targets(source: &mut StatementParser, named: &mut NamedObjects) -> Result<Vec<PrivilegeTarget>> {
    let at = source.position();
    if source.take_word("ALL") {
        let contents = match take_any(source, &["TABLES", "SEQUENCES", "PROCEDURES", "FUNCTIONS", "ROUTINES"]) {
            Some("TABLES") => SchemaContents::Tables,
            Some("SEQUENCES") => SchemaContents::Sequences,
            Some("PROCEDURES") => SchemaContents::Procedures,
            Some("FUNCTIONS") => SchemaContents::Functions,
            Some(_) => SchemaContents::Routines,
            None => return source.expected("TABLES, SEQUENCES, FUNCTIONS, PROCEDURES or ROUTINES"),
        };
        source.expect_word("IN")?;
        if matches!(contents, SchemaContents::Functions | SchemaContents::Routines) && source.take_word("ROLE") {
            return parse_list(source, |source| source.name().map(|role| PrivilegeTarget::AllOfRole(role.text)));
        }
        source.expect_word("SCHEMA")?;
        return parse_list(source, |source| source.name().map(|schema| contents.in_schema(&schema.text)));
    }
    if source.take_word("SCHEMA") {
        return parse_list(source, |source| source.name().map(|schema| PrivilegeTarget::of_schema(&schema.text)));
    }
    if source.take_word("DATABASE") {
        named.databases.push(parse_list(source, |source| source.name().map(|name| name.text))?);
        return Ok(vec![PrivilegeTarget::Database]);
    }
    // An aggregate is a FUNCTION here, so a table can be called `aggregate`.
    if is_kind(source, &ROUTINE_KEYWORDS) && !source.is_word("AGGREGATE") {
        source.parser.next_token();
        // Accept either kind of routine: FUNCTION may name a procedure here, such as a task handler.
        return parse_list(source, |source| {
            routine(source, "ROUTINE", &mut named.routines).map(PrivilegeTarget::Routine)
        });
    }
    const OTHERS: [&str; 6] = ["LANGUAGE", "TYPE", "DOMAIN", "TABLESPACE", "FOREIGN", "PARAMETER"];
    if let Some(kind) = OTHERS.iter().find(|kind| is_kind(source, &[kind])) {
        return Err(source.unsupported(&format!("a privilege on a {}", kind.to_lowercase()), at));
    }
    if source.take_word("SEQUENCE") {
        return parse_list(source, |source| object(source).map(PrivilegeTarget::Sequence));
    }
    source.take_word("TABLE");
    parse_list(source, |source| object(source).map(PrivilegeTarget::Table))
}

/// Whether one of these words comes next and is followed by an object name.
fn is_kind(source: &StatementParser, kinds: &[&str]) -> bool {
    let is_next = kinds.iter().any(|kind| source.is_word(kind));
    is_next && matches!(source.parser.peek_nth_token_ref(1).token, Token::Word(_))
}

/// Parses the name of a procedure or function, optionally with a role prefix and parameter types.
fn routine(source: &mut StatementParser, kind: &str, routines: &mut Vec<RoutineName>) -> Result<String> {
    let name = source.existing_name(NameKind::Routine)?.text;
    routines.push(RoutineName::parse(source, kind, name.clone())?);
    Ok(name)
}

pub(super) fn parse_with_option(source: &mut StatementParser, kind: &str) -> Result<bool> {
    let is_written = source.take_word("WITH");
    if is_written {
        source.expect_word(kind)?;
        source.expect_word("OPTION")?;
    }
    if kind != "ADMIN" {
        refuse_granted_by(source)?;
    }
    Ok(is_written)
}

fn refuse_granted_by(source: &StatementParser) -> Result<()> {
    source.reject_if(source.is_word("GRANTED"), "GRANTED BY")
}

fn grant(source: &mut StatementParser, named: &mut NamedObjects, ignored: &mut Vec<String>) -> Result<AccessChange> {
    source.expect_word("GRANT")?;
    let granted = granted(source, named, ignored)?;
    source.expect_word("TO")?;
    let to = parse_roles(source)?;
    Ok(match granted {
        Granted::Rights(rights, on) => {
            AccessChange::Grant { rights, on, to, grantable: parse_with_option(source, "GRANT")? }
        }
        Granted::Roles(roles) => {
            let grantable = parse_with_option(source, "ADMIN")?;
            if source.take_word("GRANTED") {
                source.expect_word("BY")?;
                named.grantors.push(parse_role(source)?);
            }
            AccessChange::GrantRoles { roles, to, grantable }
        }
    })
}

pub(super) fn parse_cascade(source: &mut StatementParser) -> Result<bool> {
    refuse_granted_by(source)?;
    Ok(take_any(source, &["CASCADE", "RESTRICT"]) == Some("CASCADE"))
}

fn revoke(source: &mut StatementParser, named: &mut NamedObjects, ignored: &mut Vec<String>) -> Result<AccessChange> {
    source.expect_word("REVOKE")?;
    let option_only = (source.is_word("GRANT") || source.is_word("ADMIN")) && source.is_word_at(1, "OPTION");
    if option_only {
        source.parser.next_token();
        source.parser.next_token();
        source.expect_word("FOR")?;
    }
    let granted = granted(source, named, ignored)?;
    source.expect_word("FROM")?;
    let (from, cascade) = (parse_roles(source)?, parse_cascade(source)?);
    Ok(match granted {
        Granted::Rights(rights, on) => AccessChange::Revoke { rights, on, from, option_only, cascade },
        Granted::Roles(roles) => AccessChange::RevokeRoles { roles, from, option_only, cascade },
    })
}

fn reassign(source: &mut StatementParser) -> Result<AccessChange> {
    ["REASSIGN", "OWNED", "BY"].iter().try_for_each(|word| source.expect_word(word))?;
    let from = parse_roles(source)?;
    source.expect_word("TO")?;
    Ok(AccessChange::ReassignOwned { from, to: parse_role(source)? })
}

fn drop_owned(source: &mut StatementParser) -> Result<AccessStatement> {
    ["DROP", "OWNED", "BY"].iter().try_for_each(|word| source.expect_word(word))?;
    let change = AccessChange::RevokeAll { from: parse_roles(source)? };
    Ok(AccessStatement { drops_owned: Some(parse_cascade(source)?), ..change.into() })
}

fn drop(source: &mut StatementParser) -> Result<AccessChange> {
    source.expect_word("DROP")?;
    take_any(source, &KINDS);
    let if_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    Ok(AccessChange::DropRoles { names: parse_roles(source)?, if_exists })
}

fn set_owner(source: &mut StatementParser, routines: &mut Vec<RoutineName>) -> Result<AccessChange> {
    source.expect_word("ALTER")?;
    if source.take_word("SCHEMA") {
        let of = PrivilegeTarget::of_schema(&source.name()?.text);
        ["OWNER", "TO"].iter().try_for_each(|word| source.expect_word(word))?;
        return Ok(AccessChange::SetOwner { of, to: parse_role(source)? });
    }
    let at = source.position();
    let kind = take_any(source, &["TABLE", "VIEW", "SEQUENCE", "PROCEDURE", "FUNCTION", "ROUTINE", "AGGREGATE"]);
    let kind = kind.ok_or_else(|| source.unsupported("OWNER TO for this kind of object", at))?;
    source.reject_if(source.is_word("IF") && source.is_word_at(1, "EXISTS"), "IF EXISTS before OWNER TO")?;
    let name = if ROUTINE_KEYWORDS.contains(&kind) { routine(source, kind, routines)? } else { object(source)? };
    source.expect_word("OWNER")?;
    source.expect_word("TO")?;
    let of = match kind {
        "SEQUENCE" => PrivilegeTarget::Sequence(name),
        kind if ROUTINE_KEYWORDS.contains(&kind) => PrivilegeTarget::Routine(name),
        _ => PrivilegeTarget::Table(name),
    };
    Ok(AccessChange::SetOwner { of, to: parse_role(source)? })
}

/// The options of CREATE ROLE and ALTER ROLE.
#[derive(Default)]
struct Options {
    can_log_in: Option<bool>,
    can_create_databases: Option<bool>,
    is_superuser: Option<bool>,
    /// `Some(None)`: PASSWORD NULL
    password: Option<Option<Password>>,
    valid_until: Option<String>,
}

fn options(source: &mut StatementParser) -> Result<Options> {
    /// Options that hold for every role, so they are accepted and ignored.
    const TRUE: [&str; 4] = ["INHERIT", "NOCREATEROLE", "NOREPLICATION", "NOBYPASSRLS"];
    /// Options that add nothing after SUPERUSER.
    const IMPLIED: [&str; 3] = ["CREATEROLE", "REPLICATION", "BYPASSRLS"];
    const OTHERS: [(&str, &str); 8] = [
        ("CREATEROLE", "GRANT admin TO the user"),
        ("NOINHERIT", "a member always has the privileges of its roles"),
        ("REPLICATION", "picodata replicates by itself"),
        ("BYPASSRLS", "there is no row-level security"),
        ("CONNECTION", "connections are not limited by user"),
        ("IN", "GRANT the role afterwards"),
        ("ROLE", "GRANT the role afterwards"),
        ("ADMIN", "GRANT the role afterwards, WITH ADMIN OPTION"),
    ];
    let mut options = Options::default();
    source.take_word("WITH");
    loop {
        let at = source.position();
        if take_any(source, &TRUE).is_some()
            || options.is_superuser == Some(true) && take_any(source, &IMPLIED).is_some()
        {
            continue;
        }
        if source.take_word("VALID") {
            source.expect_word("UNTIL")?;
            options.valid_until = Some(source.parse_with(|parser| parser.parse_literal_string())?);
        } else if let Some(word) = take_any(source, &["LOGIN", "NOLOGIN"]) {
            options.can_log_in = Some(word == "LOGIN");
        } else if let Some(word) = take_any(source, &["CREATEDB", "NOCREATEDB"]) {
            options.can_create_databases = Some(word == "CREATEDB");
        } else if let Some(word) = take_any(source, &["SUPERUSER", "NOSUPERUSER"]) {
            options.is_superuser = Some(word == "SUPERUSER");
        } else if source.is_word("PASSWORD") || source.is_word("ENCRYPTED") {
            source.take_word("ENCRYPTED");
            source.expect_word("PASSWORD")?;
            options.password = Some(password(source)?);
        } else if let Some((word, hint)) = OTHERS.iter().find(|(word, _)| source.is_word(word)) {
            return Err(source.unsupported(&format!("the user or role option {word}"), at).with_hint(*hint));
        } else {
            return Ok(options);
        }
    }
}

/// Parses a password (`'...'`, a parameter or NULL) and an optional USING, which names the only verifier to store.
fn password(source: &mut StatementParser) -> Result<Option<Password>> {
    if source.take_word("NULL") {
        return Ok(None);
    }
    let mut password = match source.parser.next_token().token {
        // As in PostgreSQL, an empty password is none.
        Token::SingleQuotedString(text) if text.is_empty() => return Ok(None),
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => Password::new(text),
        Token::DollarQuotedString(text) => Password::new(text.value),
        Token::Placeholder(name) => {
            let number = name.trim_start_matches('$').parse::<usize>().ok().and_then(|number| number.checked_sub(1));
            Password { parameter: number, ..Password::new(String::new()) }
        }
        // Do not quote the token in the error: it may be the password without its quotes.
        _ => {
            return Err(Error::new(
                Code::Syntax,
                "PASSWORD must be followed by a string in single quotes, a parameter or NULL",
            ));
        }
    };
    if source.take_word("USING") {
        let mut method = String::new();
        while matches!(source.parser.peek_token_ref().token, Token::Word(_) | Token::Minus | Token::Number(..))
            && method.len() < "scram-sha-256".len()
        {
            method.push_str(&source.parser.next_token().to_string().to_lowercase());
        }
        source.reject_if(method != "scram-sha-256", "PASSWORD ... USING anything but scram-sha-256")?;
        password.scram_only = true;
    }
    Ok(Some(password))
}

fn create(source: &mut StatementParser) -> Result<AccessStatement> {
    source.expect_word("CREATE")?;
    let kind = take_any(source, &KINDS);
    let if_not_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
    let name = source.name()?.text;
    let options = options(source)?;
    let can_log_in = options.can_log_in.unwrap_or(kind == Some("USER"));
    let change = AccessChange::CreateRole {
        name,
        can_log_in,
        verifier: None,
        if_not_exists,
        valid_until_us: None,
        can_create_databases: options.can_create_databases.filter(|can| *can),
        is_superuser: options.is_superuser.filter(|is| *is),
    };
    Ok(AccessStatement { password: options.password.flatten(), valid_until: options.valid_until, ..change.into() })
}

fn alter(source: &mut StatementParser) -> Result<AccessStatement> {
    source.expect_word("ALTER")?;
    take_any(source, &KINDS);
    let sets = |source: &StatementParser, at| ["IN", "SET", "RESET"].iter().any(|word| source.is_word_at(at, word));
    if sets(source, 1) && !source.is_word_at(2, "audit") && source.take_word("ALL") {
        return session_defaults::alter_role(source, None);
    }
    let name = parse_role(source)?;
    if source.take_word("RENAME") {
        source.expect_word("TO")?;
        return Ok(AccessChange::RenameRole { name, to: source.name()?.text }.into());
    }
    if sets(source, 0) {
        let is_audit = source.is_word_at(1, "audit") && source.parser.peek_nth_token_ref(2).token != Token::Period;
        return if is_audit {
            set_audit(source, name).map(Into::into)
        } else {
            session_defaults::alter_role(source, Some(name))
        };
    }
    let Options { can_log_in, can_create_databases, is_superuser, password, valid_until } = options(source)?;
    if can_log_in.or(can_create_databases).or(is_superuser).is_none() && password.is_none() && valid_until.is_none() {
        return source.expected("LOGIN, NOLOGIN, PASSWORD, VALID UNTIL or RENAME TO");
    }
    let takes_away = matches!(password, Some(None));
    let change = AccessChange::AlterRole {
        name,
        can_log_in,
        verifier: takes_away.then(PasswordVerifier::default),
        valid_until_us: None,
        can_create_databases,
        is_superuser,
    };
    Ok(AccessStatement { password: password.flatten(), valid_until, ..change.into() })
}

/// Parses `SET audit = 'read,write'` and `RESET audit`.
fn set_audit(source: &mut StatementParser, name: String) -> Result<AccessChange> {
    take_any(source, &["SET", "RESET"]);
    source.expect_word("audit")?;
    if !source.parser.consume_token(&Token::Eq) && !source.take_word("TO") {
        return Ok(AccessChange::SetAudit { name, audited: AuditScope::default() });
    }
    let audited = match source.parser.next_token().token {
        Token::SingleQuotedString(text) => AuditScope::from_name(&text),
        _ => None,
    };
    match audited {
        Some(audited) => Ok(AccessChange::SetAudit { name, audited }),
        None => source.expected("'read', 'write', 'read,write' or ''"),
    }
}

#[cfg(test)]
mod tests {
    use crate::parse;
    use crate::statement::Statement;
    use model::Code;

    fn said(text: &str) -> String {
        match parse(text).unwrap_or_else(|error| panic!("{text}: {error}")).statement {
            Statement::Access(access) => access.change.describe(),
            other => panic!("{text} is {}", other.kind()),
        }
    }

    #[test]
    fn access_statements_have_their_postgresql_meaning() {
        for (text, meaning) in [
            ("CREATE USER app PASSWORD 'secret'", "create role app login"),
            ("create role if not exists Reader with nologin", "create role reader nologin"),
            ("ALTER USER \"Ann\" WITH ENCRYPTED PASSWORD $1", "alter role Ann"),
            ("ALTER USER a NOLOGIN PASSWORD NULL", "alter role a nologin password null"),
            ("GRANT ALL ON ALL FUNCTIONS IN SCHEMA public TO a", "grant ALL on all functions to a"),
            (
                "GRANT EXECUTE ON ALL FUNCTIONS IN ROLE shop TO a",
                "grant EXECUTE on all functions in role \"shop\" to a",
            ),
            ("ALTER ROLE a RENAME TO b", "rename role a to b"),
            ("DROP USER IF EXISTS a, b", "drop role a, b"),
            ("GRANT reader, writer TO app WITH ADMIN OPTION", "grant reader, writer to app with admin option"),
            ("GRANT SELECT, insert ON public.t, u TO app", "grant SELECT, INSERT on table \"t\", table \"u\" to app"),
            ("GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO a", "grant USAGE on all sequences to a"),
            ("GRANT CONNECT ON DATABASE shop TO metabase", "grant CONNECT on the database to metabase"),
            ("GRANT USAGE ON SCHEMA public TO PUBLIC", "grant USAGE on schema public to public"),
            (
                "REVOKE GRANT OPTION FOR SELECT ON t FROM a CASCADE",
                "revoke grant option for SELECT on table \"t\" from a cascade",
            ),
            ("REVOKE admin FROM ann", "revoke admin from ann"),
            ("ALTER TABLE public.t OWNER TO CURRENT_USER", "table \"t\" is owned by current_user"),
            ("REASSIGN OWNED BY a, b TO c", "what a, b owned is c's"),
            ("DROP OWNED BY a", "revoke all from a"),
        ] {
            assert_eq!(said(text), meaning, "{text}");
        }
    }

    #[test]
    fn unsupported_clauses_are_named_in_the_error() {
        for (text, named) in [
            ("GRANT SELECT (a) ON t TO b", "single columns"),
            ("GRANT TRIGGER ON t TO b", "TRIGGER"),
            ("CREATE USER a CREATEROLE", "CREATEROLE"),
            ("ALTER DEFAULT PRIVILEGES GRANT USAGE ON TYPES TO a", "ON TYPES"),
            ("GRANT SELECT ON t TO a GRANTED BY b", "GRANTED BY"),
            ("CREATE USER a PASSWORD 'x' USING md5", "USING"),
            ("SET ROLE a", "SET"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.code == Code::Unsupported && error.message.contains(named), "{text}: {error}");
        }
    }

    #[test]
    fn passwords_do_not_appear_in_errors_or_debug_output() {
        for text in
            ["CREATE USER a PASSWORD 'geheim' x", "ALTER USER a PASSWORD geheim", "CREATE USER a PASSWORD 'geheim"]
        {
            let error = parse(text).unwrap_err();
            assert!(!error.to_string().contains("geheim"), "{text}: {error}");
        }
        assert!(!format!("{:?}", parse("CREATE USER a PASSWORD 'geheim'").unwrap()).contains("geheim"));
    }
}
