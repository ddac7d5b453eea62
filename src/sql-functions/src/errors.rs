//! Translates DataFusion's errors into picodata's: a stable code, a one-sentence message and, if possible, a hint.

use datafusion::arrow::error::ArrowError;
use datafusion::common::SchemaError;
use datafusion::error::DataFusionError;
use datafusion::sql::sqlparser::parser::ParserError;
use model::{Code, Error, sqlstate};

const MEMORY_LIMIT: &str = "the query exceeds its memory limit";

/// Whether a query has run out of memory, on any instance.
pub fn is_memory_limit(error: &Error) -> bool {
    error.code == Code::LimitExceeded && error.message.contains(MEMORY_LIMIT)
}

/// Wraps a picodata error so that it can pass through DataFusion.
pub fn to_datafusion_error(error: Error) -> DataFusionError {
    DataFusionError::External(Box::new(error))
}

/// Converts a DataFusion error into a picodata error. One that `to_datafusion_error` has wrapped is returned unchanged.
pub fn from_datafusion_error(error: DataFusionError) -> Error {
    if let Some(ours) = find_wrapped(&error) {
        return ours.clone();
    }
    match error.find_root() {
        DataFusionError::SQL(error, _) => match &**error {
            ParserError::RecursionLimitExceeded => {
                Error::new(Code::LimitExceeded, "the statement is nested too deeply")
            }
            ParserError::ParserError(message) | ParserError::TokenizerError(message) => {
                Error::new(Code::Syntax, message.clone())
            }
        },
        DataFusionError::ArrowError(error, _) => from_arrow_error(error),
        DataFusionError::SchemaError(error, _) => from_schema_error(error),
        DataFusionError::ResourcesExhausted(message) => {
            Error::new(Code::LimitExceeded, format!("{MEMORY_LIMIT}: {}", first_line(message)))
                .with_hint("select fewer rows or columns, or raise the limit on a query's memory")
        }
        DataFusionError::NotImplemented(message) if message.contains("support Literal types") => {
            Error::new(Code::Unsupported, "this argument of a window function must be a constant")
        }
        DataFusionError::NotImplemented(message)
            if message.contains("undecorrelated") || message.contains("OuterReferenceColumn") =>
        {
            unavailable_column("a correlated subquery is not supported in this part of the query")
        }
        DataFusionError::NotImplemented(message)
            if message.starts_with("Unsupported LIMIT") || message.starts_with("Unsupported OFFSET") =>
        {
            Error::new(Code::Unsupported, "LIMIT or OFFSET of a value that is not constant is not supported")
        }
        DataFusionError::NotImplemented(message) => Error::new(Code::Unsupported, first_line(message)),
        DataFusionError::Plan(message) => from_plan_error(message),
        DataFusionError::Execution(message) => from_execution_error(message),
        DataFusionError::Internal(message) if message.starts_with("Failed to coerce") => from_plan_error(message),
        DataFusionError::Internal(message) if message.starts_with("Cannot run range queries") => Error::new(
            Code::Unsupported,
            "a window with a RANGE frame cannot be ordered by a value of this type, such as an INTERVAL or a TIME",
        )
        .with_hint("order by a number, a date or a timestamp, or give the frame in ROWS"),
        DataFusionError::Internal(message) if message.starts_with("Unexpected empty work table") => {
            Error::new(Code::Unsupported, "a recursive reference inside a scalar subquery is not supported")
                .with_hint("use a join instead of the subquery")
        }
        DataFusionError::Internal(message) => Error::internal(format!("the query engine: {}", first_line(message))),
        other => match other.strip_backtrace() {
            text if text.contains("regex parse error") => {
                Error::new(Code::InvalidStatement, "invalid regular expression or flags")
                    .with_sqlstate(sqlstate::INVALID_REGULAR_EXPRESSION)
            }
            text => Error::internal(format!("the query engine: {}", first_line(&text))),
        },
    }
}

/// Finds a picodata error at any depth of wrapping.
fn find_wrapped(error: &DataFusionError) -> Option<&Error> {
    let mut source: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(error) = source {
        if let Some(ours) = error.downcast_ref::<Error>() {
            return Some(ours);
        }
        source = match error.downcast_ref::<DataFusionError>() {
            Some(DataFusionError::External(inner)) => Some(&**inner),
            Some(DataFusionError::Context(_, inner) | DataFusionError::Diagnostic(_, inner)) => Some(&**inner),
            Some(DataFusionError::Shared(inner)) => Some(&**inner),
            Some(DataFusionError::Collection(errors)) => errors.first().map(|e| e as _),
            Some(DataFusionError::ArrowError(inner, _)) => Some(&**inner),
            _ => match error.downcast_ref::<ArrowError>() {
                Some(ArrowError::ExternalError(inner)) => Some(&**inner),
                // The `source` of an I/O error would skip the error that it wraps.
                Some(ArrowError::IoError(_, inner)) => inner.get_ref().map(|inner| inner as _),
                _ => error.source(),
            },
        };
    }
    None
}

fn from_arrow_error(error: &ArrowError) -> Error {
    match error {
        ArrowError::DivideByZero => Error::new(Code::DivisionByZero, "division by zero"),
        ArrowError::ArithmeticOverflow(_) => {
            Error::new(Code::ValueOutOfRange, "the result of a computation does not fit its type")
        }
        ArrowError::CastError(message) if message.starts_with("Can't cast value") => {
            Error::new(Code::ValueOutOfRange, "a number does not fit the type that it is cast to")
        }
        ArrowError::CastError(message) | ArrowError::ParseError(message) => {
            Error::new(Code::WrongType, first_line(message)).with_sqlstate(sqlstate::INVALID_TEXT_REPRESENTATION)
        }
        ArrowError::InvalidArgumentError(message) if message.contains("too large to store in a Decimal") => {
            Error::new(Code::ValueOutOfRange, "the result of a computation does not fit its type")
        }
        ArrowError::InvalidArgumentError(message) | ArrowError::ComputeError(message) => {
            Error::new(Code::InvalidStatement, first_line(message))
        }
        ArrowError::NotYetImplemented(message) => Error::new(Code::Unsupported, first_line(message)),
        ArrowError::MemoryError(message) => Error::new(Code::LimitExceeded, first_line(message)),
        other => Error::internal(format!("the query engine: {}", first_line(&other.to_string()))),
    }
}

fn from_schema_error(error: &SchemaError) -> Error {
    match error {
        // A copy of an outer column, with a generated name that would mean nothing to the user.
        SchemaError::FieldNotFound { field, .. } if field.name.starts_with("__key_") => {
            Error::new(Code::Unsupported, "a column of an outer query cannot be referenced in this part of a subquery")
        }
        // All names were resolved before planning, so the column exists.
        SchemaError::FieldNotFound { field, .. } => {
            unavailable_column(format!("column \"{}\" cannot be referenced in this part of the query", field.name))
        }
        SchemaError::AmbiguousReference { field } => {
            Error::new(Code::InvalidStatement, format!("column \"{}\" is ambiguous", field.name))
                .with_sqlstate(sqlstate::AMBIGUOUS_COLUMN)
                .with_hint("qualify it with the table name")
        }
        other => Error::new(Code::InvalidStatement, first_line(&other.to_string())),
    }
}

/// Returns the error for a subquery that references an outer column which is not available at its plan node.
fn unavailable_column(message: impl Into<String>) -> Error {
    Error::new(Code::Unsupported, message)
        .with_hint("in a grouped query a subquery reads only the columns of GROUP BY; otherwise write it as a join")
}

fn from_plan_error(message: &str) -> Error {
    if let Some(unknown) = message.strip_prefix("Invalid function ") {
        let (name, hint) = unknown.split_once(".\n").unwrap_or((unknown, ""));
        let error =
            Error::new(Code::NoSuchFunction, format!("function \"{}\" does not exist", name.trim_matches('\'')));
        return match hint.trim_start_matches("Did you mean").trim().trim_matches(['\'', '?']) {
            "" => error,
            near => error.with_hint(format!("did you mean \"{near}\"?")),
        };
    }
    let message = first_line(message);
    // An error of one of our functions, embedded in a DataFusion message.
    let ours = message.split_once("External error: ").and_then(|(_, rest)| rest.split_once(" of these types"));
    if let Some((ours, _)) = ours {
        return Error::new(Code::WrongType, format!("{ours} of these types"));
    }
    let function = message.strip_prefix("Internal error: ").unwrap_or(&message).strip_prefix("Function ");
    if let Some((name, _)) = function.and_then(|rest| rest.split_once(" failed to match")) {
        let name = name.trim_matches('\'');
        return Error::new(Code::WrongType, format!("function \"{name}\" does not take values of these types"));
    }
    if message.starts_with("Cannot automatically convert") && message.ends_with("to Null") {
        let error =
            Error::new(Code::WrongType, "a column that is a bare NULL has no type, and cannot take other values");
        return error.with_hint("in the first term of WITH RECURSIVE, write CAST(NULL AS type)");
    }
    if message.contains("No value found for placeholder") {
        return missing_parameter_error();
    }
    if message.contains("must be in GROUP BY") || message.starts_with("Aggregate functions are not allowed") {
        return Error::precise(Code::InvalidStatement, sqlstate::GROUPING_ERROR, message);
    }
    let is_type = ["type", "coerce", "coercion", "Cannot cast"].iter().any(|word| message.contains(word));
    Error::new(if is_type { Code::WrongType } else { Code::InvalidStatement }, message)
}

fn from_execution_error(message: &str) -> Error {
    let message = first_line(message);
    if message.contains("ivide by zero") {
        return Error::new(Code::DivisionByZero, "division by zero");
    }
    if message.starts_with("negative count not allowed") {
        return Error::precise(Code::InvalidStatement, sqlstate::SUBSTRING_ERROR, message);
    }
    if message.contains("verflow") {
        return Error::new(Code::ValueOutOfRange, "the result of a computation does not fit its type");
    }
    Error::new(Code::InvalidStatement, message)
}

pub fn missing_parameter_error() -> Error {
    Error::new(Code::Argument, "no value was given for a parameter of the query")
}

/// Returns the first line of a DataFusion message, which may continue with a backtrace or a whole plan.
fn first_line(message: &str) -> String {
    const CHARS_MAX: usize = 400;
    let line = message.lines().next().unwrap_or_default().trim();
    match line.char_indices().nth(CHARS_MAX) {
        Some((cut, _)) => format!("{}...", &line[..cut]),
        None => line.to_owned(),
    }
}
