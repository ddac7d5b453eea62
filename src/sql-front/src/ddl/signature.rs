//! Finds the routine that a reference such as `FUNCTION fee(a INT, INT)` means.
//!
//! The kind and the types must match even if the name has only one routine: a statement that was written for another
//! version of the routine must not act on this one.

use crate::expand::overloads::known_signatures;
use crate::names::{NameResolver, usage_of_schema};
use crate::statement::RoutineName;
use crate::statement::routines::{ColumnReference, WrittenParameter, WrittenType};
use model::routine::{Parameter, ParameterMode, RoutineKind, SignatureType, signature_type};
use model::{Code, ColumnType, Error, Result, Routine, sqlstate};
use postgres::types::Type;
use sql_syntax::stored_value::{built_in_type, named_type};
use sql_syntax::types::{catalog_type, column_type, column_type_among, dimensions_and_element, user_type_name};
use sqlparser::ast::DataType;
use std::sync::Arc;

impl RoutineName {
    /// A reference that means this routine and no other.
    pub(crate) fn of(routine: &Routine) -> Self {
        let written = |input: &Parameter| WrittenParameter {
            mode: Some(input.mode),
            ty: written_type(input.ty, input.declared.as_ref()),
        };
        let types = Some(routine.inputs().map(written).collect());
        Self { text: routine.sql_name().to_owned(), kind: Some(routine.kind), types }
    }

    /// The reference as `Routine::input_types` would give it; None if that needs the schema, or no types were written.
    pub fn input_types(&self) -> Option<Vec<String>> {
        let inputs = self.types.as_ref()?.iter().filter(|parameter| is_input(parameter));
        let name = |parameter: &WrittenParameter| match &parameter.ty {
            WrittenType::Named(written) => column_type(written).ok().map(signature_type),
            WrittenType::Known(ty) => Some(signature_type(*ty)),
            WrittenType::OfColumn(_) => None,
        };
        inputs.map(name).collect()
    }

    /// Returns the routine's name in the catalog. A name that has no routine is left for the catalog to report.
    ///
    /// Errors: `NoSuchFunction` when its routines have other parameters; `InvalidStatement` when the routine is of the
    /// other kind, or several match.
    pub(crate) fn resolve(&self, names: NameResolver<'_>) -> Result<String> {
        let named = names.schema.routines_named(&self.text);
        let Some(first) = named.first() else { return Ok(self.text.clone()) };
        let mut found: Vec<&Arc<Routine>> = named.iter().collect();
        if let Some(types) = &self.types {
            let types = types.iter().map(|it| with_known_column_type(it, names)).collect::<Result<Vec<_>>>()?;
            // Before format 11, a parameter that was declared JSONB became JSON.
            let stored: fn(ColumnType) -> ColumnType =
                if named.len() == 1 { ColumnType::with_jsonb_as_json } else { std::convert::identity };
            found.retain(|routine| has_parameters(routine, &types, stored));
            if found.is_empty() {
                let kind = self.kind.unwrap_or(first.kind);
                let message = format!("there is no {kind} {}({})", self.text, list(&types));
                return Err(Error::new(Code::NoSuchFunction, message).with_hint(known_signatures(&named)));
            }
        }
        let other_kind = found.first().map_or(first.kind, |routine| routine.kind);
        found.retain(|routine| self.kind.is_none_or(|kind| kind == routine.kind));
        match found[..] {
            [only] => Ok(only.name.clone()),
            [] => {
                let message = format!(
                    "\"{}\" is {}, not {}",
                    self.text,
                    with_article(other_kind),
                    with_article(self.kind.unwrap_or(other_kind))
                );
                let hint = format!("write {} or ROUTINE", other_kind.to_string().to_uppercase());
                Err(Error::precise(Code::InvalidStatement, sqlstate::WRONG_OBJECT_TYPE, message).with_hint(hint))
            }
            _ => {
                let message = format!("the name \"{}\" is not unique: write the types of the parameters", self.text);
                let error = Error::precise(Code::InvalidStatement, sqlstate::AMBIGUOUS_FUNCTION, message);
                Err(error.with_hint(known_signatures(&named)))
            }
        }
    }
}

impl ColumnReference {
    /// Returns the type that the column has now. As in PostgreSQL, a routine does not follow later changes.
    ///
    /// Errors: `NoSuchTable`, `NoSuchColumn`.
    pub(super) fn column_type(&self, names: NameResolver<'_>) -> Result<(ColumnType, Option<SignatureType>)> {
        let table = names.table(&self.table)?;
        names.schema.authorize(&[usage_of_schema(&table.name, names.schema)])?;
        let column = &table.columns[names.column(&table, &self.column)?];
        let domain = column.domain.as_ref().map(|domain| SignatureType::Domain(domain.name.clone()));
        Ok((column.ty.with_numeric_as_decimal(), domain))
    }
}

fn written_type(held: ColumnType, declared: Option<&SignatureType>) -> WrittenType {
    match declared {
        None => WrittenType::Known(held),
        Some(SignatureType::Domain(name)) => WrittenType::Named(named_type(name)),
        Some(of_catalog) => WrittenType::Named(built_in_type(Type::of_signature(of_catalog))),
    }
}

fn names_type(written: &DataType, declared: &SignatureType) -> bool {
    match declared {
        SignatureType::Domain(name) => {
            dimensions_and_element(written).0 == 0 && user_type_name(written).as_ref() == Some(name)
        }
        of_catalog => catalog_type(written) == Some(Type::of_signature(of_catalog)),
    }
}

fn with_article(kind: RoutineKind) -> String {
    format!("{} {kind}", if kind == RoutineKind::Aggregate { "an" } else { "a" })
}

fn with_known_column_type(parameter: &WrittenParameter, names: NameResolver<'_>) -> Result<WrittenParameter> {
    let WrittenType::OfColumn(column) = &parameter.ty else { return Ok(parameter.clone()) };
    let (held, declared) = column.column_type(names)?;
    Ok(WrittenParameter { mode: parameter.mode, ty: written_type(held, declared.as_ref()) })
}

fn is_input(parameter: &WrittenParameter) -> bool {
    parameter.mode.is_none_or(ParameterMode::is_input)
}

/// Whether the written inputs are those of a routine. The outputs of a procedure may be listed too, without any modes.
fn has_parameters(routine: &Routine, written: &[WrittenParameter], stored: fn(ColumnType) -> ColumnType) -> bool {
    let is_same = |(written, known): (&&WrittenParameter, &Parameter)| {
        if let Some(declared) = &known.declared {
            return matches!(&written.ty, WrittenType::Named(ty) if names_type(ty, declared));
        }
        let ty = match &written.ty {
            WrittenType::Named(ty) if known.row_type.is_some() => return user_type_name(ty) == known.row_type,
            WrittenType::Named(ty) => column_type_among(ty, [known.ty]).ok(),
            WrittenType::Known(ty) => Some(*ty),
            WrittenType::OfColumn(_) => None,
        };
        ty.is_some_and(|ty| signature_type(stored(ty)) == signature_type(stored(known.ty)))
    };
    let inputs: Vec<&WrittenParameter> = written.iter().filter(|parameter| is_input(parameter)).collect();
    let are = |known: Vec<&Parameter>| inputs.len() == known.len() && inputs.iter().zip(known).all(is_same);
    let may_list_outputs = routine.kind == RoutineKind::Procedure && written.iter().all(|it| it.mode.is_none());
    are(routine.inputs().collect()) || may_list_outputs && are(routine.parameters.iter().collect())
}

fn list(parameters: &[WrittenParameter]) -> String {
    let name = |parameter: &WrittenParameter| match &parameter.ty {
        WrittenType::Named(ty) => ty.to_string().to_lowercase(),
        WrittenType::Known(ty) => ty.to_string(),
        WrittenType::OfColumn(column) => format!("{}.{}%TYPE", column.table.text, column.column.text),
    };
    parameters.iter().map(name).collect::<Vec<_>>().join(", ")
}
