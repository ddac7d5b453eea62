//! The calls of the functions of `pgcrypto` and `uuid-ossp`, and the expressions that they are *lowered* to.
//!
//! | as written                     | lowered                                                |
//! |--------------------------------|--------------------------------------------------------|
//! | `uuid_generate_v4()`           | `gen_random_uuid()`                                    |
//! | `uuid_generate_v1()`, `v1mc`   | `uuid_of_time(now(), gen_random_uuid())`               |
//! | `uuid_generate_v3(n, a)`, `v5` | `uuid_of_name(n, a, 'md5')`, or with `'sha1'`          |
//! | `uuid_nil()`, `uuid_ns_dns()`  | a constant                                             |
//! | `gen_random_bytes(n)`          | `bytes_of_seed(n, gen_random_uuid(), ...)`             |
//! | `hmac(a, k, 'md5')`            | `keyed_digest(a, k, 'md5')`                            |
//! | `digest(a, 'sha1')`            | `plain_digest(a, 'sha1')`: DataFusion's lacks SHA-1    |
//!
//! The engine's functions here are deterministic. Time and randomness are their arguments, so the planner, defaults and
//! procedures need to know only of `now` and `gen_random_uuid`.

use crate::call::builtin_call;
use crate::types::{array_type, dimensions_and_element, user_type_name};
use crate::walk;
use crate::{PUBLIC_SCHEMA, fold_case, literal};
use model::{Code, Error, Extension, Result, Value};
use sqlparser::ast::{
    CastKind, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName,
    ObjectNamePart, TableFactor,
};

pub const BYTES_OF_SEED: &str = "bytes_of_seed";
pub const KEYED_DIGEST: &str = "keyed_digest";
pub const PLAIN_DIGEST: &str = "plain_digest";
pub const UUID_OF_NAME: &str = "uuid_of_name";
pub const UUID_OF_TIME: &str = "uuid_of_time";
/// The engine's functions that only lowered calls may use.
pub const INTERNAL_FUNCTIONS: [&str; 5] = [BYTES_OF_SEED, KEYED_DIGEST, PLAIN_DIGEST, UUID_OF_NAME, UUID_OF_TIME];

const DIGEST: &str = "digest";
const RANDOM_UUID: &str = "gen_random_uuid";

/// A call of a function that an extension has.
pub struct ExtensionCall<'a> {
    pub name: String,
    /// The extension that must be installed; None for the calls that are also built in.
    pub requires: Option<Extension>,
    function: &'a Function,
}

impl<'a> ExtensionCall<'a> {
    /// Recognises a call by its name, with or without `public`. The caller must first look for a user's function of
    /// that name.
    pub fn of(expr: &'a Expr) -> Option<Self> {
        let Expr::Function(function) = expr else { return None };
        let (name, has_schema) = function_name_in_public_schema(&function.name)?;
        let requires = match name.as_str() {
            DIGEST if has_algorithm_of_pgcrypto(function) => Some(Extension::Pgcrypto),
            DIGEST | RANDOM_UUID if has_schema => None,
            name => Some(Extension::of_function(name)?),
        };
        Some(Self { name, requires, function })
    }

    /// Errors: `NoSuchFunction` if the call needs an extension that is not installed.
    pub fn check_installed(&self, is_installed: impl FnOnce(Extension) -> bool) -> Result<()> {
        let missing = self.requires.filter(|extension| !is_installed(*extension));
        missing.map_or(Ok(()), |extension| Err(extension.required_error(format_args!("function \"{}\"", self.name))))
    }

    /// Rewrites the call as an expression of the engine's own functions.
    ///
    /// Errors: `NoSuchFunction` for a wrong number of arguments, and for the clauses of aggregates.
    pub fn lower(&self) -> Result<Expr> {
        let wrong =
            || Error::new(Code::NoSuchFunction, format!("function \"{}\" does not take these arguments", self.name));
        let arguments: Vec<Expr> = plain_arguments(self.function).ok_or_else(wrong)?.into_iter().cloned().collect();
        let random = || builtin_call(RANDOM_UUID, []);
        let of_name = |namespace: &Expr, name: &Expr, algorithm: &str| {
            as_uuid(builtin_call(UUID_OF_NAME, [as_uuid(namespace.clone()), name.clone(), text(algorithm)]))
        };
        // The namespaces of RFC 9562 differ in one digit.
        let namespace = |digit: u8| as_uuid(text(&format!("6ba7b81{digit}-9dad-11d1-80b4-00c04fd430c8")));
        Ok(match (self.name.as_str(), &arguments[..]) {
            (DIGEST, [_, _]) if self.requires.is_none() => builtin_call(DIGEST, arguments),
            (DIGEST, [_, _]) => builtin_call(PLAIN_DIGEST, arguments),
            ("hmac", [_, _, _]) => builtin_call(KEYED_DIGEST, arguments),
            // A random UUID has 122 random bits, and three of them fill the state of SHA-256.
            ("gen_random_bytes", [count]) => builtin_call(BYTES_OF_SEED, [count.clone(), random(), random(), random()]),
            (RANDOM_UUID | "uuid_generate_v4", []) => as_uuid(random()),
            ("uuid_generate_v1" | "uuid_generate_v1mc", []) => {
                as_uuid(builtin_call(UUID_OF_TIME, [builtin_call("now", []), random()]))
            }
            ("uuid_generate_v3", [namespace, name]) => of_name(namespace, name, "md5"),
            ("uuid_generate_v5", [namespace, name]) => of_name(namespace, name, "sha1"),
            ("uuid_nil", []) => as_uuid(text("00000000-0000-0000-0000-000000000000")),
            ("uuid_ns_dns", []) => namespace(0),
            ("uuid_ns_url", []) => namespace(1),
            ("uuid_ns_oid", []) => namespace(2),
            ("uuid_ns_x500", []) => namespace(4),
            _ => return Err(wrong()),
        })
    }
}

/// The name by which users know one of `INTERNAL_FUNCTIONS`, for messages.
pub fn written_name(internal: &str) -> &'static str {
    match internal {
        BYTES_OF_SEED => "gen_random_bytes",
        KEYED_DIGEST => "hmac",
        PLAIN_DIGEST => DIGEST,
        _ => "uuid_generate",
    }
}

/// The name of a function that is written alone or after `public`, and whether it is the latter.
pub fn function_name_in_public_schema(name: &ObjectName) -> Option<(String, bool)> {
    match &name.0[..] {
        [ObjectNamePart::Identifier(name)] => Some((fold_case(name).text, false)),
        [ObjectNamePart::Identifier(schema), ObjectNamePart::Identifier(name)] => {
            (fold_case(schema).text == PUBLIC_SCHEMA).then(|| (fold_case(name).text, true))
        }
        _ => None,
    }
}

/// Writes or removes `public` before users' types, and the functions that PostgreSQL has only in extensions. Returns
/// whether there were any.
pub fn set_public_prefix(tree: &mut impl walk::Tree, qualifies_names: bool) -> Result<bool> {
    struct Speller {
        qualifies_names: bool,
        has_found: bool,
    }
    impl Speller {
        fn spell_type(&mut self, data_type: &mut DataType) {
            // A name with a period may be that of another schema, which the caller prints.
            if let Some(name) = user_type_name(data_type).filter(|name| !name.contains('.'))
                && !crate::jsonpath::is_jsonpath(data_type)
            {
                let parts = self
                    .qualifies_names
                    .then(|| PUBLIC_SCHEMA.to_owned())
                    .into_iter()
                    .chain([pgcatalog::names::identifier(&name)]);
                let name = ObjectName::from(parts.map(Ident::new).collect::<Vec<_>>());
                *data_type = array_type(DataType::Custom(name, Vec::new()), dimensions_and_element(data_type).0);
                self.has_found = true;
            }
        }
    }
    impl walk::RewritingVisitor for Speller {
        fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
            if let TableFactor::Table { alias, .. } | TableFactor::Function { alias, .. } = factor {
                let columns = alias.iter_mut().flat_map(|alias| &mut alias.columns);
                columns.filter_map(|column| column.data_type.as_mut()).for_each(|it| self.spell_type(it));
            }
            Ok(())
        }

        fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
            if let Expr::Function(function) = expr
                && let Some((name, _)) = function_name_in_public_schema(&function.name)
                && (name == DIGEST || Extension::of_function(&name).is_some())
            {
                let parts = self.qualifies_names.then_some(PUBLIC_SCHEMA).into_iter().chain([name.as_str()]);
                function.name = ObjectName::from(parts.map(Ident::new).collect::<Vec<_>>());
                self.has_found = true;
            }
            if let Expr::Cast { data_type, .. } = expr {
                self.spell_type(data_type);
            }
            Ok(())
        }
    }
    let mut speller = Speller { qualifies_names, has_found: false };
    walk::change(tree, &mut speller).map(|()| speller.has_found)
}

/// Whether `digest` names an algorithm in a way that only pgcrypto accepts.
fn has_algorithm_of_pgcrypto(function: &Function) -> bool {
    let algorithm = plain_arguments(function).and_then(|arguments| arguments.get(1).copied());
    // `pg_dump` writes a cast to text.
    let algorithm = algorithm.map(|it| if let Expr::Cast { expr, .. } = it { &**expr } else { it });
    let Some(Ok(Value::Text(name))) = algorithm.and_then(literal::constant_value) else { return false };
    let is_other_spelling = |known: &&str| name.eq_ignore_ascii_case(known) && name != *known;
    name.eq_ignore_ascii_case("sha1") || ["md5", "sha224", "sha256", "sha384", "sha512"].iter().any(is_other_spelling)
}

/// The arguments of a call that has nothing but positional values.
pub fn plain_arguments(function: &Function) -> Option<Vec<&Expr>> {
    let FunctionArguments::List(list) = &function.args else { return None };
    let has_clauses = function.over.is_some() || function.filter.is_some() || !function.within_group.is_empty();
    if has_clauses || list.duplicate_treatment.is_some() || !list.clauses.is_empty() {
        return None;
    }
    let values = list.args.iter().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value),
        _ => None,
    });
    values.collect()
}

fn text(text: &str) -> Expr {
    literal::expression(&Value::Text(text.to_owned()))
}

fn as_uuid(value: Expr) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(value), data_type: DataType::Uuid, array: false, format: None }
}
