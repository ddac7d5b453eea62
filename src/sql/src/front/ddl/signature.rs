//! A routine reference in DROP, ALTER and GRANT, such as `FUNCTION fee(a INT, INT)`.
//!
//! Routines cannot be overloaded, so the name alone identifies one. The kind and the types must still match: a
//! statement that was written for another version of the routine must not act on this one.

use crate::cluster::Schema;
use crate::front::parse::StatementParser;
use crate::syntax::types::column_type;
use model::routine::RoutineKind;
use model::{Code, ColumnType, Error, Result};
use sqlparser::ast::DataType;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;
use std::mem::discriminant;

#[derive(Clone, Debug, PartialEq)]
pub struct RoutineName {
    pub text: String,
    /// None for ROUTINE, which names either kind.
    pub kind: Option<RoutineKind>,
    /// The types of the parameters, if they were written.
    pub types: Option<Vec<DataType>>,
}

impl RoutineName {
    /// Parses the parameter types after a name; `word` is PROCEDURE, FUNCTION or ROUTINE.
    pub(in crate::front) fn parse(source: &mut StatementParser, word: &str, text: String) -> Result<Self> {
        let kind = match word {
            "PROCEDURE" => Some(RoutineKind::Procedure),
            "FUNCTION" => Some(RoutineKind::Function),
            _ => None,
        };
        if !source.parser.consume_token(&Token::LParen) {
            return Ok(Self { text, kind, types: None });
        }
        let mut types = Vec::new();
        while !source.parser.consume_token(&Token::RParen) {
            if !types.is_empty() && !source.parser.consume_token(&Token::Comma) {
                return source.expected("a comma or )");
            }
            source.take_word("IN");
            types.push(source.parse_with(parameter_type)?);
        }
        Ok(Self { text, kind, types: Some(types) })
    }

    /// Checks that the routine of this name has this kind and these types. A missing routine is left for the catalog to
    /// report.
    ///
    /// Errors: `NoSuchFunction` when it has other parameters; `InvalidStatement` when it is of the other kind.
    pub(in crate::front) fn check(&self, schema: &dyn Schema) -> Result<()> {
        let Some(routine) = schema.routine(&self.text) else { return Ok(()) };
        let known: Vec<ColumnType> = routine.parameters.iter().map(|parameter| parameter.ty).collect();
        if let Some(types) = &self.types
            && (types.len() != known.len() || !types.iter().zip(&known).all(|(ty, known)| is_same(ty, *known)))
        {
            let kind = self.kind.unwrap_or(routine.kind);
            let error = Error::new(Code::NoSuchFunction, format!("there is no {kind} {}({})", self.text, list(types)));
            return Err(error.with_hint(format!("there is {} {}({})", routine.kind, self.text, list(&known))));
        }
        let Some(kind) = self.kind.filter(|kind| *kind != routine.kind) else { return Ok(()) };
        let message = format!("\"{}\" is a {}, not a {kind}", self.text, routine.kind);
        let hint = format!("write {} or ROUTINE", routine.kind.to_string().to_uppercase());
        Err(Error::new(Code::InvalidStatement, message).with_hint(hint))
    }
}

/// `[name] type [DEFAULT value]`
fn parameter_type(parser: &mut Parser) -> Result<DataType, ParserError> {
    let unnamed = parser.maybe_parse(|parser| {
        let ty = parser.parse_data_type()?;
        match parser.peek_token_ref().token {
            Token::Comma | Token::RParen => Ok(ty),
            _ => Err(ParserError::ParserError("the parameter has a name".into())),
        }
    })?;
    if let Some(ty) = unnamed {
        return Ok(ty);
    }
    parser.parse_identifier()?;
    let ty = parser.parse_data_type()?;
    if parser.parse_keyword(sqlparser::keywords::Keyword::DEFAULT) || parser.consume_token(&Token::Eq) {
        parser.parse_expr()?;
    }
    Ok(ty)
}

/// Whether two types match. Lengths and precisions are ignored, and VARCHAR matches TEXT.
fn is_same(written: &DataType, known: ColumnType) -> bool {
    let family = |ty| discriminant(&if matches!(ty, ColumnType::Varchar { .. }) { ColumnType::Text } else { ty });
    column_type(written).is_ok_and(|written| family(written) == family(known))
}

fn list(types: &[impl ToString]) -> String {
    types.iter().map(|ty| ty.to_string().to_lowercase()).collect::<Vec<_>>().join(", ")
}
