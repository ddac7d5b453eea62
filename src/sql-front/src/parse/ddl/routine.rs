//! Parses CREATE, ALTER and DROP of procedures and functions, and CALL.

use crate::parse::StatementParser;
use crate::parse::clauses;
use crate::parse::ddl::column::compile_default;
use crate::parse::ddl::finish_statement;
use crate::parse::ddl::routine_attributes::take_attribute;
use crate::parse::ddl::signature::{ParameterClause, parse_parameter, parse_type, row_type_name, value_type};
use crate::parse::ddl::standard_body::parse_standard_body;
use crate::parse::name_scope::NameKind;
use crate::plain_numeric::exact_default_type;
use crate::program::AllowedSteps;
use crate::program::literals::{Place, with_fixed_times};
use crate::program::session_calls::reads_session;
use crate::statement::routines::{
    ColumnReference, DeferredDefinition, RoutineAttributes, WrittenParameter, WrittenType,
};
use crate::statement::{Call, DefaultDraft, RoutineName, SchemaAction, SchemaStatement, Statement};
use model::routine::{
    Language, OnTableClause, Parameter, ParameterMode, Returns, Routine, RoutineKind, SignatureType, Volatility,
};
use model::types::TypeSpelling;
use model::{Code, ColumnType, Error, Result, sqlstate};
use postgres::types::Type;
use sql_syntax::literal;
use sql_syntax::printing::to_sql;
use sql_syntax::types::{LENGTH_MAX, catalog_type, column_type, spelling};
use sql_syntax::walk::{self, ReadingVisitor};
use sqlparser::ast::{Expr, Query, Value, ValueWithSpan};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

/// The keywords that name a kind of routine.
pub(crate) const ROUTINE_KEYWORDS: [&str; 4] = ["PROCEDURE", "FUNCTION", "ROUTINE", "AGGREGATE"];

/// Consumes `PROCEDURE` or `FUNCTION`.
pub(crate) fn routine_kind(source: &mut StatementParser) -> Option<RoutineKind> {
    if source.take_word("PROCEDURE") {
        return Some(RoutineKind::Procedure);
    }
    source.take_word("FUNCTION").then_some(RoutineKind::Function)
}

/// Parses what follows `CREATE [OR REPLACE] PROCEDURE` or `FUNCTION`.
pub(crate) fn create_routine(
    source: &mut StatementParser,
    kind: RoutineKind,
    replace: bool,
) -> Result<SchemaStatement> {
    let name = source.new_object_name()?.text;
    let mut signature = Signature {
        ignores_lengths: kind == RoutineKind::Function && source.rules.has_wide_numbers(),
        ..Signature::default()
    };
    in_parentheses(source, |source| signature.parse_parameter(source))?;
    let returns = signature.parse_result(source, kind)?;
    let RoutineClauses { mut language, mut body, place, attributes } = parse_clauses(source)?;
    let binds_names = body.is_none() && language.is_none_or(|language| language == Language::Sql);
    if binds_names {
        (body, language) = (parse_standard_body(source)?, Some(Language::Sql));
    }
    let is_strict = attributes.is_strict == Some(true);
    source.reject_if(is_strict && kind == RoutineKind::Procedure, "STRICT for a procedure")?;
    let has_unnamed = signature.parameters.iter().any(|parameter| !parameter.is_named());
    source.reject_if(has_unnamed && language == Some(Language::Lua), "a parameter without a name in Lua")?;
    let Some(body) = body else { return source.expected("AS and the body") };
    let Some(language) = language else { return source.expected("LANGUAGE") };
    if place.is_some() && language != Language::Lua {
        return Err(source
            .unsupported("ON TABLE without LANGUAGE lua", None)
            .with_hint("SQL procedures are routed to their rows automatically"));
    }
    if language == Language::Lua && kind == RoutineKind::Function {
        return Err(source.unsupported("a function in Lua", None).with_hint("create a procedure, and CALL it"));
    }
    let mut routine = Routine {
        id: 0,
        name,
        kind,
        language,
        parameters: signature.parameters,
        returns,
        declared_results: Vec::new(),
        body,
        place,
        named_in_format: None,
        body_form: None,
        rules: None,
        aggregate: None,
        depends_on: Vec::new(),
        as_owner: attributes.as_owner == Some(true),
        is_strict,
        needs: Vec::new(),
        version: 0,
        overloads: None,
        volatility: (kind == RoutineKind::Function).then_some(attributes.volatility.unwrap_or(Volatility::Volatile)),
        settings: Vec::new(),
        planner: attributes.planner,
        is_interpreted: false,
    };
    signature.declared.into_iter().for_each(|(position, ty)| routine.declare_type(position, ty));
    let takes_row_outputs = language == Language::Plpgsql && matches!(routine.returns, Returns::Record { .. });
    if routine.has_row_outputs() && !(takes_row_outputs && routine.outputs().count() > 1) {
        let error = source.unsupported("a row as the only output, or as that of a procedure or an SQL function", None);
        return Err(error.with_hint("write RETURNS and the name of the table"));
    }
    if signature.column_types.is_empty() {
        routine.validate()?;
    }
    let deferred =
        DeferredDefinition { column_types: signature.column_types, settings: attributes.settings, binds_names };
    finish_statement(source, SchemaAction::CreateRoutine { routine, replace, deferred })
}

/// The clauses after the signature, which may come in any order.
#[derive(Default)]
struct RoutineClauses {
    language: Option<Language>,
    body: Option<String>,
    place: Option<OnTableClause>,
    attributes: RoutineAttributes,
}

fn parse_clauses(source: &mut StatementParser) -> Result<RoutineClauses> {
    let mut clauses = RoutineClauses::default();
    loop {
        let at = source.position();
        if source.take_word("LANGUAGE") {
            let written = match source.parser.next_token().token {
                Token::Word(word) => word.value,
                Token::SingleQuotedString(text) => text,
                other => other.to_string(),
            };
            clauses.language = Some(Language::from_name(&written).ok_or_else(|| {
                source
                    .unsupported(&format!("LANGUAGE {written}"), at)
                    .with_hint("the languages are sql, plpgsql and lua")
            })?);
        } else if source.take_word("ON") {
            source.expect_word("TABLE")?;
            let table = source.object_name()?.text;
            clauses.place =
                Some(OnTableClause { table, parameters: in_parentheses(source, |source| Ok(source.name()?.text))? });
        } else if source.take_word("AS") {
            clauses.body = Some(match source.parser.next_token().token {
                Token::DollarQuotedString(quoted) => quoted.value,
                Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => text,
                _ => return source.expected("the body in $$ or quotes"),
            });
        } else if !take_attribute(source, &mut clauses.attributes)? {
            return Ok(clauses);
        }
    }
}

/// The part of a signature that has been parsed.
#[derive(Default)]
struct Signature {
    parameters: Vec<Parameter>,
    /// The types of the output parameters, which give the result if RETURNS is left out.
    outputs: Vec<WrittenType>,
    /// See `DeferredDefinition::column_types`.
    column_types: Vec<(usize, ColumnReference)>,
    /// The types that are no `ColumnType`, with the same positions.
    declared: Vec<(usize, SignatureType)>,
    type_count: usize,
    /// Whether it is that of a function for which `Routine::ignores_modifiers` will hold.
    ignores_lengths: bool,
}

impl Signature {
    /// Resolves the next type. TEXT stands in for the type of a column.
    fn add_type(&mut self, source: &StatementParser, written: &WrittenType) -> Result<ColumnType> {
        self.type_count += 1;
        match written {
            WrittenType::Named(written) if let Some((ty, declared)) = source.signature_type(written) => {
                self.declared.push((self.type_count - 1, declared));
                Ok(ty)
            }
            // Only its length tells a VARCHAR from TEXT.
            WrittenType::Named(written) if self.ignores_lengths && spelling(written) == Some(TypeSpelling::Varchar) => {
                let ty = ColumnType::Varchar { length: LENGTH_MAX as u32 };
                Ok(if value_type(source, written)?.element().is_some() { ty.array() } else { ty })
            }
            WrittenType::Named(written) => value_type(source, written),
            WrittenType::Known(ty) => Ok(*ty),
            WrittenType::OfColumn(column) => {
                self.column_types.push((self.type_count - 1, column.clone()));
                Ok(ColumnType::Text)
            }
        }
    }

    fn parse_parameter(&mut self, source: &mut StatementParser) -> Result<()> {
        let ParameterClause { name, written, default } = parse_parameter(source)?;
        let row_type = row_type_of_parameter(source, &written)?;
        let ty = if row_type.is_some() { &WrittenType::Known(ColumnType::Text) } else { &written.ty };
        let mut parameter = Parameter {
            name: name.map_or_else(|| format!("${}", self.parameters.len() + 1), |name| name.text),
            ty: self.add_type(source, ty)?,
            default: None,
            default_expression: None,
            mode: written.mode.unwrap_or_default(),
            row_type,
            declared: None,
        };
        if parameter.row_type.is_some() && default.is_some() {
            source.reject_if(!default.as_ref().is_some_and(is_null), "a default other than NULL for a row")?;
            parameter.default = Some(model::Value::Null);
        } else if let Some(default) = default {
            let place = Place { target: Some(parameter.ty), ..Place::default() };
            let mut default = with_fixed_times(&default, place, source.rules)?;
            let names_object =
                matches!(&written.ty, WrittenType::Named(ty) if catalog_type(ty).is_some_and(Type::is_oid_alias));
            if names_object && is_string(&default) {
                let error = source.unsupported("the name of an object as the DEFAULT of a parameter", None);
                return Err(error.with_hint("cast it to TEXT first, so that each call looks it up"));
            }
            let may_be_constant = !names_object
                && !matches!(written.ty, WrittenType::OfColumn(_))
                && !(source.rules.uses_binder() && reads_session(&default));
            let ty = if source.rules.has_wide_numbers() { default_type(parameter.ty, &default) } else { parameter.ty };
            match may_be_constant.then(|| compile_default(&default, ty, AllowedSteps::Sql(source.rules))) {
                Some(Ok(DefaultDraft::Constant(value))) => parameter.default = Some(value),
                Some(Err(error)) if is_invalid_value(&error) => return Err(error),
                // The default of a column cannot call all functions, but that of a parameter can.
                _ => {
                    walk::read(&default, &mut SelfContained)?;
                    clauses::reject_unsupported(&mut default, &source.calls)?;
                    parameter.default_expression = Some(to_sql(default)?);
                }
            }
        }
        self.outputs.extend(parameter.mode.is_output().then_some(written.ty));
        self.parameters.push(parameter);
        Ok(())
    }

    fn parse_result(&mut self, source: &mut StatementParser, kind: RoutineKind) -> Result<Returns> {
        let at = source.position();
        if source.is_word_at(1, "NULL") || !source.take_word("RETURNS") {
            return match (kind, &std::mem::take(&mut self.outputs)[..]) {
                (RoutineKind::Procedure, _) => Ok(Returns::Nothing),
                (_, []) => source
                    .expected("RETURNS and a type")
                    .map_err(|error| error.with_sqlstate(sqlstate::INVALID_FUNCTION_DEFINITION)),
                (_, [only]) => self.add_type(source, only).map(Returns::Value),
                _ => Ok(Returns::Record { is_set: false }),
            };
        }
        if source.take_word("TABLE") {
            let column = |source: &mut StatementParser| {
                let (name, written) = (source.name()?.text, parse_type(source)?);
                Ok((name, self.add_type(source, &written)?))
            };
            return in_parentheses(source, column).map(Returns::Rows);
        }
        if kind == RoutineKind::Procedure {
            return Err(source.unsupported("a procedure that RETURNS anything but TABLE", at));
        }
        let is_set = source.take_word("SETOF");
        if source.take_word("RECORD") {
            return Ok(Returns::Record { is_set });
        }
        if !is_set && source.take_word("VOID") {
            return Ok(Returns::Nothing);
        }
        if !is_set && source.take_word("TRIGGER") {
            return Ok(Returns::Trigger);
        }
        let written = parse_type(source)?;
        if let WrittenType::Named(ty) = &written
            && let Err(error) = source.type_of_parameter(ty)
            && let Some(name) = row_type_name(source, ty, &error)
        {
            return Ok(Returns::RowOf { relation: source.resolve_name(NameKind::Relation, name)?.text, is_set });
        }
        let ty = self.add_type(source, &written)?;
        Ok(if is_set { Returns::Values(ty) } else { Returns::Value(ty) })
    }
}

/// Returns the table or view whose row type an IN or OUT parameter has.
fn row_type_of_parameter(source: &StatementParser, written: &WrittenParameter) -> Result<Option<String>> {
    if let WrittenType::Named(ty) = &written.ty
        && matches!(written.mode.unwrap_or_default(), ParameterMode::In | ParameterMode::Out)
        && let Err(error) = source.type_of_parameter(ty)
        && let Some(name) = row_type_name(source, ty, &error)
    {
        return Ok(Some(source.resolve_name(NameKind::Relation, name)?.text).filter(|name| source.is_relation(name)));
    }
    Ok(None)
}

/// The type of a constant default since format 23, which no declared length or scale changes.
fn default_type(declared: ColumnType, default: &Expr) -> ColumnType {
    match (declared.scalar(), default) {
        (ColumnType::Char { .. } | ColumnType::Varchar { .. }, _) if declared.element().is_some() => {
            ColumnType::Text.array()
        }
        // A text would lose the padding of this cast.
        (ColumnType::Char { .. }, Expr::Cast { data_type, .. }) => {
            column_type(data_type).ok().filter(|ty| matches!(ty, ColumnType::Char { .. })).unwrap_or(ColumnType::Text)
        }
        (ColumnType::Char { .. } | ColumnType::Varchar { .. }, _) => ColumnType::Text,
        _ => exact_default_type(declared),
    }
}

fn is_null(expr: &Expr) -> bool {
    match expr {
        Expr::Cast { expr, .. } => is_null(expr),
        other => matches!(other, Expr::Value(ValueWithSpan { value: Value::Null, .. })),
    }
}

/// Whether an expression is a string, perhaps with a cast to a type of the catalog.
fn is_string(expr: &Expr) -> bool {
    match expr {
        Expr::Cast { expr, data_type, .. } => catalog_type(data_type).is_some() && is_string(expr),
        Expr::Nested(inner) => is_string(inner),
        other => matches!(literal::constant_value(other), Some(Ok(model::Value::Text(_)))),
    }
}

fn is_invalid_value(error: &Error) -> bool {
    matches!(error.code, Code::WrongType | Code::ValueOutOfRange | Code::DivisionByZero)
}

/// Rejects the parts of a default that would take their meaning from the statement which calls the routine.
struct SelfContained;

impl ReadingVisitor for SelfContained {
    fn enter_query(&mut self, _: &Query) -> Result<()> {
        Err(Error::new(Code::Unsupported, "a subquery in the DEFAULT of a parameter is not supported")
            .with_hint("call a function that has the query"))
    }

    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        if !matches!(expr, Expr::Value(ValueWithSpan { value: Value::Placeholder(_), .. })) {
            return Ok(());
        }
        Err(Error::new(
            Code::Unsupported,
            "a placeholder or CURRENT_USER in the DEFAULT of a parameter is not supported",
        )
        .with_hint("use DEFAULT NULL, and COALESCE in the body"))
    }
}

fn in_parentheses<T>(
    source: &mut StatementParser,
    mut item: impl FnMut(&mut StatementParser) -> Result<T>,
) -> Result<Vec<T>> {
    source.parse_with(|p| p.expect_token(&Token::LParen).map(|_| ()))?;
    let mut items = Vec::new();
    if source.parser.consume_token(&Token::RParen) {
        return Ok(items);
    }
    loop {
        items.push(item(source)?);
        if !source.parser.consume_token(&Token::Comma) {
            source.parse_with(|p| p.expect_token(&Token::RParen).map(|_| ()))?;
            return Ok(items);
        }
    }
}

/// Parses `ALTER PROCEDURE name` and RENAME TO or attributes. The first two words are consumed; `kind` is the second.
pub(crate) fn alter_routine(source: &mut StatementParser, kind: &str) -> Result<SchemaStatement> {
    let name = source.existing_name(NameKind::Routine)?.text;
    let name = RoutineName::parse(source, kind, name)?;
    if source.take_word("RENAME") {
        source.expect_word("TO")?;
        let to = source.bare_name()?;
        let to = source.renamed(&name.text, to)?;
        return finish_statement(source, SchemaAction::RenameRoutine { name, to });
    }
    let mut attributes = RoutineAttributes::default();
    if !take_attribute(source, &mut attributes)? {
        return source.expected("RENAME TO, OWNER TO or an attribute such as STABLE");
    }
    while take_attribute(source, &mut attributes)? {}
    source.take_word("RESTRICT");
    finish_statement(source, SchemaAction::AlterRoutine { name, attributes })
}

/// Parses `CALL name(value, name => value, ...)`.
pub(crate) fn parse_call(source: &mut StatementParser) -> Result<Statement> {
    source.expect_word("CALL")?;
    let name = source.existing_name(NameKind::Routine)?;
    let arguments = in_parentheses(source, |source| {
        let is_named = matches!(source.parser.peek_nth_token_ref(1).token, Token::RArrow | Token::Assignment);
        let mut name = None;
        if is_named {
            name = Some(source.name()?);
            source.parser.next_token();
        }
        let mut value = source.parse_with(Parser::parse_expr)?;
        clauses::reject_unsupported(&mut value, &source.calls)?;
        Ok((name, value))
    })?;
    let is_named = |argument: &(Option<_>, _)| argument.0.is_some();
    if arguments.iter().skip_while(|argument| !is_named(argument)).any(|argument| !is_named(argument)) {
        return Err(Error::new(Code::Syntax, "positional arguments must come before named arguments"));
    }
    Ok(Statement::Call(Call { name, arguments }))
}
