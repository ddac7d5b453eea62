//! The calls and subscripts whose meaning depends on the catalog's types in a way that no signature can say.

use super::literals::integer;
use crate::Binder;
use crate::coercion::{array_of_vector, vector_as_array};
use crate::errors::{mismatch, unsupported};
use crate::overloads::{Arguments, resolve_function, syntax_call};
use model::{Result, Value};
use scalar::{Base, Expr, Field, Operation, Type, builtins};
use sql_syntax::set_functions::{EXPAND_ARRAY, EXPANDED_FIELDS};
use sqlparser::ast::{self, Subscript};

fn type_constant(ty: Base) -> Expr {
    Expr::constant(Value::Integer(ty.0.into()), Base::REGTYPE.into())
}

/// `information_schema._pg_expandarray`, whose rows have a field of the type of the elements.
fn expanded(array: Expr) -> Result<Expr> {
    let array = vector_as_array(array)?;
    let element = array.ty.element().ok_or_else(|| mismatch(format!("{EXPAND_ARRAY} needs an array")))?;
    let fields = EXPANDED_FIELDS.into_iter().zip([element.clone(), Type::INT4]);
    let row = Type::Record(fields.map(|(name, ty)| Field { name: name.to_owned(), ty }).collect());
    syntax_call("expand_array(anyarray)", vec![array], row)
}

impl<'a> Binder<'a> {
    /// None for a call that its entry describes. Otherwise it takes the arguments.
    pub(super) fn catalog_call(&mut self, name: &str, arguments: &mut Arguments) -> Result<Option<Expr>> {
        // In the standard form of a view, the schema is a part of the name.
        Ok(match (name.strip_prefix("information_schema.").unwrap_or(name), &arguments.values[..]) {
            _ if !arguments.names.is_empty() || arguments.is_variadic => None,
            ("pg_typeof", [value]) => Some(type_constant(value.ty.base())),
            (EXPAND_ARRAY, [_]) => Some(expanded(arguments.values.remove(0))?),
            (_, [first, ..]) if array_of_vector(&first.ty).is_some() => self.vector_call(name, arguments)?,
            _ => None,
        })
    }

    /// Binds `pg_typeof`. Its argument is not evaluated.
    pub(super) fn type_of(&mut self, written: &'a ast::Expr) -> Result<Expr> {
        let value = self.expr(written)?;
        let declared = self.domain_of(Some(written), &value)?.and_then(|domain| {
            let ty = Base::of_user_type(&domain.name);
            if domain.is_array { ty.array() } else { Some(ty) }
        });
        Ok(type_constant(declared.unwrap_or_else(|| value.ty.base())))
    }

    /// The functions of arrays that deal with subscripts.
    fn vector_call(&mut self, name: &str, arguments: &mut Arguments) -> Result<Option<Expr>> {
        let own = builtins().by_id(&format!("vector_{name}(any)")).filter(|entry| entry.signature.is_variadic);
        match (name, arguments.values.len()) {
            ("array_position", 2) => {}
            ("array_position" | "array_positions", _) => {
                let error = unsupported(format_args!("this call of {name} for a vector"));
                return Err(error.with_hint("use unnest ... WITH ORDINALITY"));
            }
            _ if own.is_none() => return Ok(None),
            _ => {}
        }
        let arguments = std::mem::take(arguments);
        let call = self.apply(resolve_function(name, &arguments)?, arguments)?;
        match own {
            Some(entry) => Ok(Some(Expr { operation: Operation::Call(entry), ..call })),
            None => self.operator("-", [call, integer(1)]).map(Some),
        }
    }

    /// The subscripts of a vector, and those of a `name`, which is an array of bytes.
    pub(super) fn subscript_from_zero(&mut self, container: Expr, subscripts: &[&'a Subscript]) -> Result<Expr> {
        let mut position = |written| self.expr(written).and_then(|it| self.require(it, &Type::INT4, "a subscript"));
        let (is_slice, bounds) = match *subscripts {
            [Subscript::Index { index }] => (false, vec![position(index)?]),
            [Subscript::Slice { lower_bound, upper_bound, stride: None }] if container.ty.base().is_vector() => {
                let lower = lower_bound.as_ref().map_or(Ok(integer(0)), &mut position)?;
                (true, vec![lower, upper_bound.as_ref().map_or(Ok(integer(i32::MAX)), &mut position)?])
            }
            _ => return Err(unsupported(format_args!("this subscript of the type {}", container.ty))),
        };
        let Some(element) = container.ty.base().element() else {
            return syntax_call("name_subscript(name,int4)", [vec![container], bounds].concat(), Base::CHAR.into());
        };
        let mut operands = vec![vector_as_array(container)?];
        for bound in bounds {
            operands.push(syntax_call("vector_subscript(int4)", vec![bound], Type::INT4)?);
        }
        match is_slice {
            true => syntax_call("slice(anyarray,any)", operands, Type::from(element).array()),
            false => syntax_call("subscript(anyarray,any)", operands, element.into()),
        }
    }
}
