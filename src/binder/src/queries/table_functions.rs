//! Functions in FROM. They always see the items before them. A record gives a column for each of its fields.

use super::from::check_no_types;
use crate::Binder;
use crate::domains::FieldDomains;
use crate::errors::{at, invalid, malformed};
use crate::relation::{Computed, Query, Relation, Source, Step};
use crate::scope::{FromItem, NamedColumn, folded};
use model::{Result, Value, sqlstate};
use scalar::{Base, Expr, Field, Operation, Type};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, Spanned, TableAlias};

impl<'a> Binder<'a> {
    pub(super) fn table_function(
        &mut self,
        written: &ast::ObjectName,
        arguments: &'a [FunctionArg],
        has_ordinality: bool,
        alias: Option<&TableAlias>,
    ) -> Result<(Relation, FromItem)> {
        let routines = self.catalog.routines(written)?;
        let name = match routines.first() {
            Some(routine) => routine.label.clone(),
            None => self.builtin_name(written)?,
        };
        let plain = |it: &'a FunctionArg| {
            if let FunctionArg::Unnamed(FunctionArgExpr::Expr(it)) = it { Some(it) } else { None }
        };
        if let ("unnest", 2.., [], Some(arrays)) =
            (name.as_str(), arguments.len(), &routines[..], arguments.iter().map(plain).collect::<Option<Vec<_>>>())
        {
            return self.unnest(arrays, has_ordinality, alias);
        }
        if routines.iter().any(|routine| routine.is_aggregate) {
            return Err(invalid(sqlstate::GROUPING_ERROR, format!("aggregate \"{name}\" cannot be called in FROM")));
        }
        let call = match routines.is_empty() {
            true => self.plain_call(&name, arguments),
            false => self.arguments(arguments).and_then(|it| self.routine_call(&name, &routines, it)),
        };
        let mut call = call.map_err(|error| at(written.span())(error))?;
        if let Some(routine) = routines.iter().find(|it| call.operation == Operation::Routine(it.number)) {
            self.note(|notes| notes.add_call(&routine.name, true));
        }
        if matches!(call.ty, Type::Base(Base::RECORD, _)) {
            call.ty = self.defined_record(alias)?;
        } else {
            check_no_types(alias)?;
        }
        let domains = self.populated_domains(&call, arguments)?;
        // The rows of an inlined query have no order.
        match if has_ordinality { None } else { self.inlined_rows(&call)? } {
            Some(query) => self.inlined_function_rows(name, &call, query, alias),
            None => self.function_rows(&name, vec![call], &domains, has_ordinality, alias),
        }
    }

    fn inlined_function_rows(
        &mut self,
        name: String,
        call: &Expr,
        query: Query,
        alias: Option<&TableAlias>,
    ) -> Result<(Relation, FromItem)> {
        let mut fields = query.fields();
        let names = match &call.ty {
            Type::Record(declared) => declared.iter().map(|field| field.name.clone()).collect(),
            _ => {
                let own = self.result_shape(call).column_name.or_else(|| alias.map(|alias| folded(&alias.name)));
                vec![own.unwrap_or_else(|| name.clone())]
            }
        };
        fields.iter_mut().zip(names).for_each(|(field, name)| field.name = name);
        let (relation, item) = self.source(Source::Derived(Box::new(query)), fields, Some(name))?;
        Ok((relation, FromItem { is_scalar: !matches!(call.ty, Type::Record(_)), ..item }))
    }

    pub(super) fn unnest(
        &mut self,
        arrays: impl IntoIterator<Item = &'a ast::Expr>,
        has_ordinality: bool,
        alias: Option<&TableAlias>,
    ) -> Result<(Relation, FromItem)> {
        check_no_types(alias)?;
        let calls = self.exprs(arrays)?.into_iter().map(|array| self.call("unnest", [array])).collect::<Result<_>>()?;
        self.function_rows("unnest", calls, &FieldDomains::new(), has_ordinality, alias)
    }

    /// The type that `AS t (a integer, b text)` gives to a record.
    fn defined_record(&self, alias: Option<&TableAlias>) -> Result<Type> {
        let missing = || malformed("a function that returns a record needs a list of columns with their types");
        let columns = alias.map(|alias| &alias.columns).filter(|columns| !columns.is_empty()).ok_or_else(missing)?;
        let field = |column: &ast::TableAliasColumnDef| {
            Ok(Field {
                name: folded(&column.name),
                ty: self.data_type(column.data_type.as_ref().ok_or_else(missing)?)?,
            })
        };
        columns.iter().map(field).collect::<Result<_>>().map(Type::Record)
    }

    fn function_rows(
        &mut self,
        name: &str,
        calls: Vec<Expr>,
        domains: &FieldDomains,
        has_ordinality: bool,
        alias: Option<&TableAlias>,
    ) -> Result<(Relation, FromItem)> {
        let returns_set = calls.iter().any(|call| self.result_shape(call).is_set);
        let default_name =
            alias.filter(|_| calls.len() == 1).map_or_else(|| name.to_owned(), |alias| folded(&alias.name));
        let (mut results, mut checked, mut fields, mut columns) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for value in calls {
            let column = self.new_column(value.ty.clone());
            if let Type::Record(declared) = &value.ty {
                let mut row = column;
                if !domains.is_empty() {
                    row = self.new_column(value.ty.clone());
                    let value = self.with_constrained_fields(self.column(column), domains)?;
                    checked.push(Computed { column: row, value });
                }
                for (position, Field { name, ty }) in declared.iter().cloned().enumerate() {
                    let id = self.new_column(ty.clone());
                    fields.push(Computed {
                        column: id,
                        value: Expr::new(Operation::Field(position), [self.column(row)], ty),
                    });
                    columns.push(NamedColumn { name, id });
                }
            } else {
                let name = self.result_shape(&value).column_name.unwrap_or_else(|| default_name.clone());
                columns.push(NamedColumn { name, id: column });
            }
            results.push(Computed { column, value: self.inlined_value(value)? });
        }
        let ordinality = has_ordinality.then(|| self.new_column(Type::INT8));
        columns.extend(ordinality.map(|id| NamedColumn { name: "ordinality".into(), id }));
        let step = if returns_set {
            Step::Expand { calls: results, ordinality }
        } else {
            results.extend(
                ordinality.map(|column| Computed { column, value: Expr::constant(Value::Integer(1), Type::INT8) }),
            );
            Step::Compute(results)
        };
        let item = FromItem {
            is_scalar: columns.len() == 1 && fields.is_empty(),
            ..FromItem::new(Some(name.into()), columns)
        };
        Ok((Relation::OneRow.then(step).then(Step::Compute(checked)).then(Step::Compute(fields)), item))
    }
}
