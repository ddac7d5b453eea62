//! Parses CREATE, ALTER and DROP of enums and domains.

use crate::parse::access::parse_role;
use crate::parse::ddl::calls::with_plain_operators;
use crate::parse::ddl::column::{compile_default, compile_or_postpone_default};
use crate::parse::ddl::{check_text, default_check_constraint_name, finish_multi_action_statement};
use crate::parse::name_scope::NameKind;
use crate::parse::{StatementParser, word_is};
use crate::program::literals::{Place, with_fixed_times};
use crate::program::user_calls::qualify_user_calls;
use crate::program::{AllowedSteps, ScopeColumn};
use crate::statement::{DeclaredType, DefaultDraft, SchemaAction, SchemaStatement};
use model::domain::{Domain, VALUE_NAME};
use model::enums::EnumDefinition;
use model::table::CHECKS_MAX;
use model::user_type::{EnumLabelPosition, TypeAlteration, TypeChange, UserType, missing_error, wrong_kind_error};
use model::{Check, Code, Error, Generated, Result, Value, sqlstate};
use sql_syntax::collation::check_collation;
use sql_syntax::literal;
use sql_syntax::types::is_built_in;
use sqlparser::ast::{ColumnOption, Expr};
use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

/// Parses a statement that creates, alters or drops an enum or a domain; None for any other statement.
pub(crate) fn parse_user_type_statement(source: &mut StatementParser) -> Result<Option<SchemaStatement>> {
    let is_domain = source.is_word_at(1, "DOMAIN");
    let verb = ["CREATE", "ALTER", "DROP"].into_iter().find(|verb| source.is_word(verb));
    let Some(verb) = verb.filter(|_| is_domain || source.is_word_at(1, "TYPE")) else { return Ok(None) };
    source.expect_word(verb)?;
    source.parser.advance_token();
    let if_exists = verb == "DROP" && source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let changes = match verb {
        "CREATE" if is_domain => vec![TypeChange::Create(UserType::Domain(create_domain(source)?))],
        "CREATE" => vec![TypeChange::Create(UserType::Enum(create_enum(source)?))],
        "ALTER" => vec![alter(source, is_domain)?],
        _ => drop_types(source, is_domain)?,
    };
    changes.iter().try_for_each(|change| source.record_type_change(change))?;
    let actions = changes.into_iter().map(|change| SchemaAction::Type { change, if_exists }).collect();
    finish_multi_action_statement(source, actions).map(Some)
}

fn new_name(source: &mut StatementParser) -> Result<String> {
    let name = source.new_object_name()?.text;
    reject_built_in(source, name)
}

fn reject_built_in(source: &StatementParser, name: String) -> Result<String> {
    let (_, bare) = source.split_name(&name);
    source.reject_if(is_built_in(bare), &format!("a type with the built-in name \"{bare}\""))?;
    Ok(name)
}

fn label(source: &mut StatementParser) -> Result<String> {
    match literal::constant_value(&Expr::Value(source.parse_with(Parser::parse_value)?)) {
        Some(Ok(Value::Text(label))) => Ok(label),
        _ => source.expected("a label in single quotes"),
    }
}

fn create_enum(source: &mut StatementParser) -> Result<EnumDefinition> {
    let (name, mut labels) = (new_name(source)?, Vec::new());
    let is_enum = source.take_word("AS") && source.take_word("ENUM");
    source.reject_if(!is_enum, "CREATE TYPE of a composite, range or base type")?;
    source.parse_with(|p| p.expect_token(&Token::LParen))?;
    while !source.parser.consume_token(&Token::RParen) {
        if !labels.is_empty() {
            source.parse_with(|p| p.expect_token(&Token::Comma))?;
        }
        labels.push(label(source)?);
    }
    Ok(EnumDefinition { name, labels })
}

fn drop_types(source: &mut StatementParser, is_domain: bool) -> Result<Vec<TypeChange>> {
    let mut changes = Vec::new();
    while changes.is_empty() || source.parser.consume_token(&Token::Comma) {
        changes.push(TypeChange::Drop { name: source.existing_name(NameKind::Type)?.text, is_domain });
    }
    // A type that is in use is an error either way.
    if !source.take_word("CASCADE") {
        source.take_word("RESTRICT");
    }
    Ok(changes)
}

fn alter(source: &mut StatementParser, is_domain: bool) -> Result<TypeChange> {
    let name = source.existing_name(NameKind::Type)?.text;
    if source.parser.parse_keywords(&[Keyword::OWNER, Keyword::TO]) {
        return Ok(TypeChange::SetOwner { name, to: parse_role(source)? });
    }
    let alteration = if source.parser.parse_keywords(&[Keyword::RENAME, Keyword::TO]) {
        let to = source.bare_name()?;
        TypeAlteration::Rename { to: reject_built_in(source, source.renamed(&name, to)?.text)?, texts: None }
    } else if is_domain {
        let UserType::Domain(from) = source.user_type(&name).ok_or_else(|| missing_error(&name))? else {
            return Err(wrong_kind_error(&name, "a domain"));
        };
        let mut to = from.clone();
        alter_domain(source, &mut to)?;
        TypeAlteration::ReplaceDomain { from, to }
    } else {
        alter_enum(source)?
    };
    Ok(TypeChange::Alter { name, alteration })
}

fn alter_enum(source: &mut StatementParser) -> Result<TypeAlteration> {
    if source.parser.parse_keywords(&[Keyword::RENAME, Keyword::VALUE]) {
        let from = label(source)?;
        source.expect_word("TO")?;
        return Ok(TypeAlteration::RenameLabel { from, to: label(source)? });
    }
    if !source.parser.parse_keywords(&[Keyword::ADD, Keyword::VALUE]) {
        return Err(source.unsupported("this form of ALTER TYPE", source.position()));
    }
    let if_not_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
    let new = label(source)?;
    let place = match source.parser.parse_one_of_keywords(&[Keyword::BEFORE, Keyword::AFTER]) {
        Some(Keyword::BEFORE) => EnumLabelPosition::Before(label(source)?),
        Some(_) => EnumLabelPosition::After(label(source)?),
        None => EnumLabelPosition::Last,
    };
    Ok(TypeAlteration::AddLabel { label: new, place, if_not_exists })
}

fn create_domain(source: &mut StatementParser) -> Result<Box<Domain>> {
    let name = new_name(source)?;
    source.take_word("AS");
    let written = source.parse_with(Parser::parse_data_type)?;
    let DeclaredType { ty, spelling, domain: base } = source.declared_type(&written)?;
    source.reject_if(base.is_some(), "a domain over another domain")?;
    let mut domain = Domain { name, ty, spelling, nullable: true, default: None, generated: None, checks: Vec::new() };
    let (mut nullable, mut has_default) = (None, false);
    while let (name, Some(option)) = constraint(source)? {
        let is_conflicting = match option {
            ColumnOption::Null => nullable.replace(true) == Some(false),
            ColumnOption::NotNull => nullable.replace(false) == Some(true),
            ColumnOption::Default(value) => {
                set_default(source, &mut domain, &value)?;
                std::mem::replace(&mut has_default, true)
            }
            ColumnOption::Collation(collation) => check_collation(&collation).map(|()| false)?,
            other => add_check(source, &mut domain, name, &other).map(|()| false)?,
        };
        if is_conflicting {
            return Err(Error::new(Code::Syntax, "a domain cannot have two defaults, or both NULL and NOT NULL"));
        }
    }
    Ok(Box::new(Domain { nullable: nullable.unwrap_or(true), ..domain }))
}

/// Parses the next clause of a domain, with its name.
fn constraint(source: &mut StatementParser) -> Result<(Option<String>, Option<ColumnOption>)> {
    let name = if source.take_word("CONSTRAINT") { Some(source.name()?.text) } else { None };
    match source.parse_with(Parser::parse_optional_column_option)? {
        None if name.is_some() => source.expected("a constraint"),
        // Outside a table's definition, the parser reads `DEFAULT 1 NOT NULL` as a test of 1.
        Some(ColumnOption::Default(Expr::IsNotNull(value))) if ends_in_bare_not_null(source) => {
            (0..2).for_each(|_| source.parser.prev_token());
            Ok((name, Some(ColumnOption::Default(*value))))
        }
        option => Ok((name, option)),
    }
}

fn ends_in_bare_not_null(source: &StatementParser) -> bool {
    let is =
        |back: usize, word| word_is(Some(source.parser.token_at(source.parser.index().saturating_sub(back))), word);
    is(2, "not") && !is(3, "is")
}

fn set_default(source: &StatementParser, domain: &mut Domain, value: &Expr) -> Result<()> {
    let place = Place { target: Some(domain.ty), ..Place::default() };
    let value = &with_fixed_times(&with_plain_operators(value)?, place, source.rules)?;
    // The catalog does not record the functions that a domain calls.
    let may_postpone = !qualify_user_calls(&mut value.clone());
    let compile = if may_postpone { compile_or_postpone_default } else { compile_default };
    (domain.default, domain.generated) =
        match compile(value, domain.ty, AllowedSteps::Sql(source.rules))?.rounded(domain.spelling)? {
            DefaultDraft::Constant(value) => (Some(value).filter(|value| !value.is_null()), None),
            DefaultDraft::Generated(computed @ Generated::Computed(_)) => (None, Some(computed)),
            DefaultDraft::Generated(_) => return Err(source.unsupported("nextval as the default of a domain", None)),
        };
    Ok(())
}

fn add_check(source: &StatementParser, domain: &mut Domain, name: Option<String>, option: &ColumnOption) -> Result<()> {
    let ColumnOption::Check(check) = option else {
        return Err(source.unsupported(&format!("\"{option}\" on a domain"), None));
    };
    super::constraint::check_constraint_name(source, check)?;
    source
        .reject_if(domain.checks.len() >= CHECKS_MAX, &format!("a domain with more than {CHECKS_MAX} constraints"))?;
    let columns = &[ScopeColumn { name: VALUE_NAME.to_owned(), position: 0, ty: domain.ty, spelling: domain.spelling }];
    let program = check_text::compile(
        &with_fixed_times(&with_plain_operators(&check.expr)?, Place { columns, ..Place::default() }, source.rules)?,
        &domain.name,
        columns,
        AllowedSteps::Sql(source.rules),
    )?;
    let is_taken = |name: &str| domain.checks.iter().any(|check| check.name == name);
    let name = name.unwrap_or_else(|| default_check_constraint_name(source.split_name(&domain.name).1, &[], is_taken));
    domain.checks.push(Check { name, program });
    Ok(())
}

fn alter_domain(source: &mut StatementParser, domain: &mut Domain) -> Result<()> {
    use Keyword as K;
    if source.parser.parse_keywords(&[K::SET, K::DEFAULT]) {
        let value = source.parse_with(Parser::parse_expr)?;
        set_default(source, domain, &value)?;
    } else if source.parser.parse_keywords(&[K::DROP, K::DEFAULT]) {
        (domain.default, domain.generated) = (None, None);
    } else if source.parser.parse_keywords(&[K::SET, K::NOT, K::NULL]) {
        domain.nullable = false;
    } else if source.parser.parse_keywords(&[K::DROP, K::NOT, K::NULL]) {
        domain.nullable = true;
    } else if source.take_word("ADD") {
        let (name, Some(option)) = constraint(source)? else { return source.expected("CHECK") };
        source.reject_if(source.is_word("NOT"), "NOT VALID for a constraint of a domain")?;
        add_check(source, domain, name, &option)?;
    } else if source.parser.parse_keywords(&[K::DROP, K::CONSTRAINT]) {
        let if_exists = source.parser.parse_keywords(&[K::IF, K::EXISTS]);
        match position_of_check(domain, &source.name()?.text) {
            Err(_) if if_exists => {}
            at => _ = domain.checks.remove(at?),
        }
        // CASCADE and RESTRICT mean the same, because nothing can depend on the constraint.
        _ = source.parser.parse_one_of_keywords(&[K::CASCADE, K::RESTRICT]);
    } else if source.parser.parse_keywords(&[K::RENAME, K::CONSTRAINT]) {
        let at = position_of_check(domain, &source.name()?.text)?;
        source.expect_word("TO")?;
        domain.checks[at].name = source.name()?.text;
    } else {
        return Err(source.unsupported("this form of ALTER DOMAIN", source.position()));
    }
    Ok(())
}

fn position_of_check(domain: &Domain, name: &str) -> Result<usize> {
    domain.checks.iter().position(|check| check.name == name).ok_or_else(|| {
        let message = format!("constraint \"{name}\" of domain \"{}\" does not exist", domain.name);
        Error::precise(Code::NoSuchIndex, sqlstate::UNDEFINED_OBJECT, message)
    })
}
