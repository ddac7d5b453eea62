//! `has_table_privilege` and its kin. Their first argument, the role, is optional, and their last one lists privileges.

use super::{Call, found};
use crate::builtins;
use crate::casts::no_such_object;
use crate::objects::Class;
use crate::privileges::{parse_privileges, unknown_privilege_error};
use crate::snapshot::Catalog;
use catalog::access::Object;
use catalog::{Access, Identity};
use model::access::ADMIN;
use model::routine::Language;
use model::{Code, Error, Result, RoleId, Value, sqlstate};
use postgres::types::Type;

const OF_COLUMNS: &[&str] = &["SELECT", "INSERT", "UPDATE", "REFERENCES"];

/// A call, with the role that it asks about.
struct Question<'a> {
    call: &'a Call<'a>,
    /// None for an OID that no role has.
    role: Option<Identity>,
    /// The position of the argument that names the object.
    object: usize,
}

/// The privileges on an object for which GRANT does not exist. Its owner has all.
struct FixedRights {
    owner: RoleId,
    /// Whether everybody has them too, without the grant option.
    is_public: bool,
}

const ONLY_SUPERUSERS: FixedRights = FixedRights { owner: ADMIN, is_public: false };

/// Looks up the role that an argument names. Unlike in a `regrole`, the name is neither folded nor quoted.
fn role_argument(call: &Call<'_>, at: usize) -> Result<Option<RoleId>> {
    match &call.arguments[at] {
        Value::Text(name) => {
            let role = call.catalog.state.access.role(name).map_err(|_| no_such_object(Type::REGROLE, name))?;
            Ok(Some(role.id))
        }
        _ => Ok(call.catalog.role(call.oid(at)?).map(|role| role.id)),
    }
}

impl<'a> Question<'a> {
    /// `count` is the number of arguments without the role.
    fn of(call: &'a Call<'a>, count: usize) -> Result<Self> {
        if call.arguments.len() <= count {
            return Ok(Self { call, role: Some(call.catalog.by.clone()), object: 0 });
        }
        let role = role_argument(call, 0)?.and_then(|id| call.catalog.state.access.identity(id));
        Ok(Self { call, role, object: 1 })
    }

    fn privileges(&self) -> Result<&str> {
        self.call.text(self.call.arguments.len() - 1)
    }

    fn answer(&self, object: Option<&Object>, known: &[&str]) -> Result<Value> {
        self.answer_in(&self.call.catalog.state.access, object, known)
    }

    fn answer_in(&self, access: &Access, object: Option<&Object>, known: &[&str]) -> Result<Value> {
        let Some(role) = &self.role else { return found(false) };
        found(Catalog::has_privilege(access, role, object, self.privileges()?, known)?)
    }

    fn answer_for(&self, class: Option<&Class>, known: &[&str]) -> Result<Value> {
        class.map_or(Ok(Value::Null), |class| self.answer(class.guarded_by.as_ref(), known))
    }

    /// Answers for an object on which nothing can be granted. None is an object that does not exist.
    fn answer_without_grants(&self, object: Option<FixedRights>, known: &[&str]) -> Result<Value> {
        let asked = parse_privileges(self.privileges()?, known)?;
        found(object.map(|FixedRights { owner, is_public }| {
            let is_owner = self.role.as_ref().is_some_and(|role| role.is_admin() || role.has_role(owner));
            is_owner || is_public && asked.iter().any(|(_, passes_on)| !passes_on)
        }))
    }

    /// Looks up the object in a catalog whose objects belong to no schema. None for an unknown OID.
    fn object_in(&self, catalog: &str, kind: &str) -> Result<Option<u32>> {
        let mut objects = self.call.catalog.objects_without_schema(catalog).into_iter();
        let Value::Text(name) = &self.call.arguments[self.object] else {
            let oid = self.call.oid(self.object)?;
            return Ok(objects.any(|(known, _)| known == oid).then_some(oid));
        };
        let message = || format!("{kind} \"{name}\" does not exist");
        let missing = || Error::precise(Code::InvalidStatement, sqlstate::UNDEFINED_OBJECT, message());
        objects.find(|(_, known)| known == name).map(|(oid, _)| Some(oid)).ok_or_else(missing)
    }
}

fn on_class(call: &Call<'_>, known: &[&str]) -> Result<Value> {
    let question = Question::of(call, 2)?;
    question.answer_for(call.class(question.object)?, known)
}

pub fn has_table_privilege(call: &Call<'_>) -> Result<Value> {
    on_class(call, &["SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE", "REFERENCES", "TRIGGER"])
}

pub fn has_sequence_privilege(call: &Call<'_>) -> Result<Value> {
    on_class(call, &["USAGE", "SELECT", "UPDATE"])
}

/// Checks the privileges on the table, because none can be granted on single columns.
pub fn has_any_column_privilege(call: &Call<'_>) -> Result<Value> {
    on_class(call, OF_COLUMNS)
}

pub fn has_column_privilege(call: &Call<'_>) -> Result<Value> {
    let question = Question::of(call, 3)?;
    let Some(class) = call.class(question.object)? else { return Ok(Value::Null) };
    let exists = match &call.arguments[question.object + 1] {
        Value::Text(name) => call.catalog.attribute_number(class, name).map(|_| true)?,
        _ => {
            let number = call.integer(question.object + 1)?;
            call.catalog.attributes(class).iter().any(|it| i64::from(it.number) == number && !it.is_dropped())
        }
    };
    question.answer_for(exists.then_some(class), OF_COLUMNS)
}

pub fn has_database_privilege(call: &Call<'_>) -> Result<Value> {
    let question = Question::of(call, 2)?;
    let Some(database) = call.database(question.object)? else { return Ok(Value::Null) };
    let access = call.catalog.state.in_database(database).access;
    question.answer_in(&access, Some(&Object::Database), &["CONNECT", "CREATE", "TEMPORARY", "TEMP"])
}

pub fn has_schema_privilege(call: &Call<'_>) -> Result<Value> {
    let question = Question::of(call, 2)?;
    let oid = match &call.arguments[question.object] {
        Value::Text(name) => call.catalog.schema_oid(name).ok_or_else(|| no_such_object(Type::REGNAMESPACE, name))?,
        _ => call.oid(question.object)?,
    };
    let object = call.catalog.schema_object(oid);
    let answer = question.answer(Some(object.as_ref().unwrap_or(&Object::Schema)), &["USAGE", "CREATE"])?;
    if object.is_some() {
        return Ok(answer);
    }
    // Everybody can use the schemas of system relations, and nobody can create anything in them.
    let asks_usage = question.privileges()?.split(',').any(|name| name.trim().eq_ignore_ascii_case("usage"));
    found(call.catalog.schema_name(oid).map(|_| asks_usage))
}

pub fn has_function_privilege(call: &Call<'_>) -> Result<Value> {
    let question = Question::of(call, 2)?;
    let oid = call.object(question.object, Type::REGPROCEDURE)?;
    match call.catalog.objects().routines.get(&oid) {
        Some(routine) => question.answer(Some(&Object::Routine(routine.id)), &["EXECUTE"]),
        None => question.answer(None, &["EXECUTE"]).and_then(|_| found(call.catalog.signature(oid).map(|_| true))),
    }
}

pub fn has_type_privilege(call: &Call<'_>) -> Result<Value> {
    let (catalog, question) = (call.catalog, Question::of(call, 2)?);
    let oid = call.object(question.object, Type::REGTYPE)?;
    let owner = match (catalog.class_of_row_type(oid), catalog.user_type_name(Type(oid))) {
        (Some((class, _)), _) => Some(catalog.owner(class)),
        (None, Some(stored)) => Some(catalog.state.owner_of_type(stored)),
        (None, None) => Type(oid).info().map(|_| ADMIN),
    };
    question.answer_without_grants(owner.map(|owner| FixedRights { owner, is_public: true }), &["USAGE"])
}

pub fn has_language_privilege(call: &Call<'_>) -> Result<Value> {
    let question = Question::of(call, 2)?;
    let rights = |oid| FixedRights { owner: ADMIN, is_public: oid != builtins::language_oid(Language::Lua) };
    question.answer_without_grants(question.object_in("pg_language", "language")?.map(rights), &["USAGE"])
}

/// For the kinds of objects that only superusers may use, or of which there are none.
pub fn has_superusers_privilege(call: &Call<'_>, catalog: &str, kind: &str, privilege: &str) -> Result<Value> {
    let question = Question::of(call, 2)?;
    question.answer_without_grants(question.object_in(catalog, kind)?.map(|_| ONLY_SUPERUSERS), &[privilege])
}

/// As in PostgreSQL, the answer ignores that anybody may set most parameters, and that the name may be unknown.
pub fn has_parameter_privilege(call: &Call<'_>) -> Result<Value> {
    Question::of(call, 2)?.answer_without_grants(Some(ONLY_SUPERUSERS), &["SET", "ALTER SYSTEM"])
}

/// Implements `pg_has_role`. Members always inherit privileges, so MEMBER and USAGE mean the same.
pub fn has_role(call: &Call<'_>) -> Result<Value> {
    let question = Question::of(call, 2)?;
    let (Some(member), Some(role)) = (&question.role, role_argument(call, question.object)?) else {
        return found(false);
    };
    let may_grant = |own: &catalog::access::Role| {
        member.has_role(own.id) && own.member_of.get(&role).is_some_and(|grantors| grantors.values().any(|may| *may))
    };
    let mut has_any = false;
    for written in question.privileges()?.split(',').map(str::trim) {
        let upper = written.to_ascii_uppercase();
        has_any |= match upper.split_once(' ').unwrap_or((&upper, "")) {
            ("MEMBER" | "USAGE", "") => member.has_role(role),
            ("MEMBER" | "USAGE", "WITH ADMIN OPTION" | "WITH GRANT OPTION") => call.catalog.roles().any(may_grant),
            _ => return Err(unknown_privilege_error(written)),
        };
    }
    found(has_any || member.is_admin())
}
