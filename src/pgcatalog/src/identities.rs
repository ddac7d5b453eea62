//! Names an object that is given as `pg_depend` gives it: by its catalog, its OID and the number of a column.

use crate::builtins;
use crate::indexes::access_method;
use crate::names::identifier;
use crate::objects::{Class, ClassKind};
use crate::relations::PG_CATALOG;
use crate::snapshot::Catalog;
use model::index::IndexMethod;
use model::routine::RoutineKind;
use postgres::oids;
use postgres::types::Type;

/// The catalogs whose objects can be named, each with the kind of an object that it lacks.
pub const CATALOGS: [(&str, &str); 15] = [
    ("pg_am", "access method"),
    ("pg_attrdef", "default value"),
    ("pg_authid", "role"),
    ("pg_class", "relation"),
    ("pg_collation", "collation"),
    ("pg_constraint", "constraint"),
    ("pg_database", "database"),
    ("pg_extension", "extension"),
    ("pg_language", "language"),
    ("pg_namespace", "schema"),
    ("pg_proc", "routine"),
    ("pg_rewrite", "rule"),
    ("pg_tablespace", "tablespace"),
    ("pg_trigger", "trigger"),
    ("pg_type", "type"),
];

/// The types whose SQL names are keywords, and so never need a schema.
const STANDARD_TYPES: &str =
    "bit bool bpchar float4 float8 int2 int4 int8 interval numeric time timestamp timestamptz timetz varbit varchar";
const VIEW_RULE: &str = "_RETURN";

#[derive(Default)]
pub struct Identity {
    /// Such as `table column`.
    pub kind: String,
    pub schema: Option<String>,
    /// None unless it identifies the object within its schema.
    pub name: Option<String>,
    /// Identifies the object in any search path.
    pub text: String,
    /// For people. It has a schema only where the search path needs one.
    pub description: String,
    /// With `arguments`, the input of `pg_get_object_address`.
    pub names: Vec<String>,
    pub arguments: Vec<String>,
}

pub fn kind_of(class: &Class) -> &'static str {
    match class.code() {
        'i' => "index",
        'S' => "sequence",
        'v' => "view",
        _ => "table",
    }
}

/// Prints the parts of a name, each with quotes if it needs them.
pub fn dotted(parts: &[impl AsRef<str>]) -> String {
    parts.iter().map(|part| identifier(part.as_ref())).collect::<Vec<_>>().join(".")
}

impl Identity {
    /// For a constraint, a trigger or a rule of this relation.
    fn part(self, kind: &str, name: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            text: format!("{} on {}", identifier(name), self.text),
            description: format!("{kind} {name} on {}", self.description),
            names: [self.names, vec![name.to_owned()]].concat(),
            ..Self::default()
        }
    }
}

impl Catalog {
    /// None if there is no such object, or the catalog is not among `CATALOGS`.
    pub(crate) fn identify(&self, catalog: &str, oid: u32, column: i64) -> Option<Identity> {
        let (_, kind) = CATALOGS.into_iter().find(|(known, _)| *known == catalog)?;
        match catalog {
            "pg_class" if column == 0 => self.identify_relation(oid),
            "pg_class" => self.identify_column(oid, column),
            "pg_attrdef" => self.identify_default(oid),
            "pg_constraint" => self.identify_constraint(oid),
            "pg_proc" => self.identify_routine(oid),
            "pg_type" => self.identify_type(oid),
            "pg_trigger" => {
                let found = self.objects().triggers.get(&oid)?;
                Some(self.identify_relation(oids::of_table(&found.table))?.part(kind, &found.trigger.name))
            }
            "pg_rewrite" => {
                let view = self.views_with_rules().find(|view| oids::of_rule(*view) == oid)?;
                Some(self.identify_relation(view)?.part(kind, VIEW_RULE))
            }
            "pg_collation" => {
                let (_, name) = builtins::COLLATIONS.into_iter().find(|(known, _)| *known == oid)?;
                Some(self.named(kind, Some(PG_CATALOG), name, &identifier(name)))
            }
            _ => {
                let (_, name) = self.objects_without_schema(catalog).into_iter().find(|(known, _)| *known == oid)?;
                Some(self.named(kind, None, name, name))
            }
        }
    }

    /// The OIDs of all objects in one of `CATALOGS`, except those of relations, routines and types.
    pub(crate) fn oids_in(&self, catalog: &str) -> Vec<u32> {
        let objects = self.objects();
        match catalog {
            "pg_attrdef" => objects.defaults.keys().copied().collect(),
            "pg_collation" => builtins::COLLATIONS.map(|(oid, _)| oid).into(),
            "pg_constraint" => objects.constraints.keys().copied().chain(self.domain_checks().map(|it| it.0)).collect(),
            "pg_rewrite" => self.views_with_rules().map(oids::of_rule).collect(),
            "pg_trigger" => objects.triggers.keys().copied().collect(),
            _ => self.objects_without_schema(catalog).into_iter().map(|(oid, _)| oid).collect(),
        }
    }

    /// The OIDs and the names in a catalog whose objects belong to no schema.
    pub(crate) fn objects_without_schema(&self, catalog: &str) -> Vec<(u32, &str)> {
        let state = &self.state;
        match catalog {
            "pg_am" => {
                let methods = IndexMethod::ALL.into_iter().map(|method| (access_method(method).0, method.name()));
                methods.chain([(builtins::HEAP_ACCESS_METHOD, "heap")]).collect()
            }
            "pg_authid" => self.roles().map(|role| (oids::of_role(role.id), role.name.as_str())).collect(),
            "pg_database" => {
                state.database_ids().into_iter().map(|id| (oids::of_database(id), state.database_name(id))).collect()
            }
            "pg_extension" => {
                state.schema.extensions.installed.keys().map(|it| (oids::of_extension(*it), it.name())).collect()
            }
            "pg_language" => {
                let languages = builtins::LANGUAGES.into_iter().map(|it| (builtins::language_oid(it), it.name()));
                languages.chain([(builtins::INTERNAL_LANGUAGE, "internal")]).collect()
            }
            "pg_namespace" => self.schemas().map(|(name, oid)| (oid, name)).collect(),
            "pg_tablespace" => builtins::TABLESPACES.into(),
            _ => Vec::new(),
        }
    }

    /// For an object whose name is unique in its schema, if it has one.
    fn named(&self, kind: &str, schema: Option<&str>, name: &str, printed: &str) -> Identity {
        let names: Vec<String> =
            schema.map(|it| self.aliased(it)).into_iter().chain([name]).map(str::to_owned).collect();
        Identity {
            kind: kind.to_owned(),
            schema: schema.map(str::to_owned),
            name: Some(name.to_owned()),
            text: dotted(&names),
            description: format!("{kind} {printed}"),
            names,
            arguments: Vec::new(),
        }
    }

    fn views_with_rules(&self) -> impl Iterator<Item = u32> {
        self.classes().filter(|class| matches!(class.kind, ClassKind::View(..))).map(|view| view.oid)
    }

    fn identify_relation(&self, oid: u32) -> Option<Identity> {
        let class = self.class(oid)?;
        Some(self.named(kind_of(class), Some(class.schema()), &class.name, &self.class_name(class)))
    }

    fn identify_column(&self, oid: u32, number: i64) -> Option<Identity> {
        let (relation, attributes) = (self.identify_relation(oid)?, self.attributes(self.class(oid)?));
        let attribute = attributes.iter().find(|it| i64::from(it.number) == number && !it.is_dropped())?;
        let names = [relation.names, vec![attribute.name.to_owned()]].concat();
        Some(Identity {
            kind: format!("{} column", relation.kind),
            text: dotted(&names),
            description: format!("column {} of {}", attribute.name, relation.description),
            names,
            ..relation
        })
    }

    fn identify_default(&self, oid: u32) -> Option<Identity> {
        let default = self.objects().defaults.get(&oid)?;
        let number = oids::column_number(&default.table, default.position);
        let column = self.identify_column(oids::of_table(&default.table), number.into())?;
        Some(Identity {
            kind: "default value".to_owned(),
            text: format!("for {}", column.text),
            description: format!("default value for {}", column.description),
            names: column.names,
            ..Identity::default()
        })
    }

    fn identify_constraint(&self, oid: u32) -> Option<Identity> {
        if let Some(constraint) = self.objects().constraints.get(&oid) {
            let table = self.identify_relation(oids::of_table(&constraint.table))?;
            let (kind, schema) = ("table constraint".to_owned(), table.schema.clone());
            return Some(Identity { kind, schema, ..table.part("constraint", &constraint.name) });
        }
        let (_, domain, check) = self.domain_checks().find(|(known, ..)| *known == oid)?;
        let domain = self.identify_type(Type::of_user_type(&domain.name).0)?;
        Some(Identity {
            kind: "domain constraint".to_owned(),
            name: None,
            text: format!("{} on {}", identifier(&check.name), domain.text),
            description: format!("constraint {}", check.name),
            arguments: vec![check.name.clone()],
            ..domain
        })
    }

    fn identify_routine(&self, oid: u32) -> Option<Identity> {
        let ((name, types), routine) = (self.signature(oid)?, self.objects().routines.get(&oid));
        let schema = if routine.is_some() { self.schema_of(name) } else { PG_CATALOG };
        let kind = match routine {
            Some(routine) if routine.aggregate.is_some() => "aggregate",
            Some(routine) if routine.kind == RoutineKind::Procedure => "procedure",
            _ => "function",
        };
        let arguments = types.iter().map(|ty| Some(self.identify_type(ty.0)?.text)).collect::<Option<Vec<_>>>()?;
        let named =
            self.named("function", Some(schema), self.bare_name(name), &self.print_oid(oid, Type::REGPROCEDURE));
        let text = format!("{}({})", named.text, arguments.join(","));
        Some(Identity { kind: kind.to_owned(), name: None, text, arguments, ..named })
    }

    fn identify_type(&self, oid: u32) -> Option<Identity> {
        let ty = Type(oid);
        let (schema, element, is_array) = match (self.class_of_row_type(oid), self.user_type_name(ty)) {
            (Some((class, is_array)), _) => (class.schema(), class.name.as_str(), is_array),
            (None, Some(stored)) => (self.schema_of(stored), self.bare_name(stored), ty.is_array()),
            (None, None) => {
                let element = ty.element().filter(|element| element.array() == Some(ty));
                (PG_CATALOG, element.unwrap_or(ty).info()?.name, element.is_some())
            }
        };
        let printed = self.type_name(oid, None)?;
        let text = match schema == PG_CATALOG && STANDARD_TYPES.split(' ').any(|name| name == element) {
            true => printed.clone(),
            false => dotted(&[self.aliased(schema), element]) + if is_array { "[]" } else { "" },
        };
        let name = if is_array { format!("_{element}") } else { element.to_owned() };
        Some(Identity { names: vec![text.clone()], text, ..self.named("type", Some(schema), &name, &printed) })
    }
}
