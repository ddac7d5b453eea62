//! The users' functions of a session. It knows only their signatures, so it cannot call them.

use super::{Session, parts_of};
use binder::{Catalog, ResultShape, RoutineDescription, RoutineParameter};
use model::Result;
use scalar::{Base, Field, Type};
use sql_syntax::fold_case;
use sqlparser::ast::{self, ArgMode, DataType, FunctionReturnType};

pub struct Function {
    name: String,
    inputs: Vec<Field>,
    result: Type,
    pub shape: ResultShape,
}

impl Session {
    pub(super) fn functions_named(&self, name: &ast::ObjectName) -> Vec<RoutineDescription> {
        let parameter =
            |it: &Field| RoutineParameter { name: it.name.clone(), ty: it.ty.clone(), row_type: None, default: None };
        let describe = |(number, function): (usize, &Function)| RoutineDescription {
            number,
            parameters: function.inputs.iter().map(parameter).collect(),
            name: function.name.clone(),
            label: function.name.clone(),
            is_variadic: false,
            is_aggregate: false,
            refusal: None,
            result: function.result.clone(),
        };
        let name = parts_of(name).pop();
        self.functions.iter().enumerate().filter(|(_, it)| Some(&it.name) == name.as_ref()).map(describe).collect()
    }

    pub(super) fn create_function(&mut self, written: ast::CreateFunction) -> Result<()> {
        let field = |name: Option<&ast::Ident>, ty: &DataType| -> Result<Field> {
            Ok(Field { name: name.map(|it| fold_case(it).text).unwrap_or_default(), ty: self.declared(ty)?.0 })
        };
        let (mut inputs, mut outputs) = (Vec::new(), Vec::new());
        for parameter in written.args.iter().flatten() {
            let list = if parameter.mode == Some(ArgMode::Out) { &mut outputs } else { &mut inputs };
            list.push(field(parameter.name.as_ref(), &parameter.data_type)?);
        }
        let (declared, is_set) = match &written.return_type {
            Some(FunctionReturnType::DataType(DataType::Table(Some(columns)))) => {
                outputs = columns.iter().map(|it| field(Some(&it.name), &it.data_type)).collect::<Result<_>>()?;
                (None, true)
            }
            Some(FunctionReturnType::DataType(ty)) => (Some(ty), false),
            Some(FunctionReturnType::SetOf(ty)) => (Some(ty), true),
            None => (None, false),
        };
        let (result, column_name) = match (&outputs[..], declared) {
            ([], Some(ty)) => (self.result_type(ty)?, None),
            ([only], _) => (only.ty.clone(), Some(only.name.clone())),
            _ => (Type::Record(outputs.into()), None),
        };
        let name = parts_of(&written.name).pop().unwrap();
        self.functions.push(Function {
            name,
            inputs,
            result,
            shape: ResultShape { is_set, column_name, is_stable: false },
        });
        Ok(())
    }

    fn result_type(&self, written: &DataType) -> Result<Type> {
        let name = written.to_string().to_lowercase();
        Ok(match self.table(std::slice::from_ref(&name)) {
            Some(table) => Type::Record(table.columns.clone().into()),
            None if name == "record" => Base::RECORD.into(),
            None => self.declared(written)?.0,
        })
    }
}
