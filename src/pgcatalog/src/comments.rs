//! The comments on objects, by the OIDs under which PostgreSQL has them.

use crate::objects::{Class, ClassKind};
use crate::snapshot::Catalog;
use catalog::access::Object;
use model::{Extension, ObjectPart};
use postgres::oids;

/// The catalogs whose objects can have comments.
pub const COMMENTED_CATALOGS: [&str; 6] =
    ["pg_class", "pg_constraint", "pg_trigger", "pg_proc", "pg_namespace", "pg_extension"];

impl Catalog {
    /// The OIDs of the objects in one of `COMMENTED_CATALOGS`.
    pub(crate) fn commentable_oids(&self, catalog: &str) -> Vec<u32> {
        match catalog {
            "pg_class" => self.objects().classes.keys().copied().collect(),
            "pg_constraint" => self.objects().constraints.keys().copied().collect(),
            "pg_trigger" => self.objects().triggers.keys().copied().collect(),
            "pg_proc" => self.objects().routines.keys().copied().collect(),
            "pg_namespace" => self.schemas().map(|(_, oid)| oid).collect(),
            _ => Extension::ALL.map(oids::of_extension).into(),
        }
    }

    /// The comment on the object with this OID in a catalog such as `pg_class`.
    pub(crate) fn object_comment(&self, catalog: &str, oid: u32) -> Option<&str> {
        let (object, part) = match catalog {
            "pg_class" => {
                let class = self.class(oid)?;
                match &class.kind {
                    ClassKind::Table(table) => return self.comment(table, None),
                    ClassKind::Index(key) => (Object::Table(key.table.id), ObjectPart::Index(class.name.clone())),
                    ClassKind::View(view, _) => (Object::View(view.name.clone()), ObjectPart::Whole),
                    ClassKind::Sequence(sequence, ..) => (Object::Sequence(sequence.id), ObjectPart::Whole),
                    ClassKind::System(_) => return None,
                }
            }
            "pg_trigger" => {
                let found = self.objects().triggers.get(&oid)?;
                (Object::Table(found.table.id), ObjectPart::Trigger(found.trigger.name.clone()))
            }
            "pg_constraint" => {
                let constraint = self.objects().constraints.get(&oid)?;
                (Object::Table(constraint.table.id), ObjectPart::Constraint(constraint.name.clone()))
            }
            "pg_proc" => (Object::Routine(self.objects().routines.get(&oid)?.id), ObjectPart::Whole),
            "pg_namespace" => (self.schema_object(oid)?, ObjectPart::Whole),
            "pg_extension" => {
                let mut installed = self.state.schema.extensions.installed.iter();
                return installed.find(|(extension, _)| oids::of_extension(**extension) == oid)?.1.comment.as_deref();
            }
            _ => return None,
        };
        self.state.schema.object_comment(&object, &part).map(String::as_str)
    }

    /// The comment on the column of a table or a view that has this number.
    pub(crate) fn column_comment(&self, class: &Class, number: i64) -> Option<&str> {
        let index = usize::try_from(number).ok()?.checked_sub(1)?;
        match &class.kind {
            ClassKind::Table(table) => {
                let at = oids::numbered_columns(table).nth(index)?;
                self.comment(table, Some(at)).filter(|_| !table.columns[at].hidden)
            }
            ClassKind::View(view, _) => {
                let column = ObjectPart::Column(view.columns.get(index)?.1.clone());
                self.state.schema.object_comment(&Object::View(view.name.clone()), &column).map(String::as_str)
            }
            _ => None,
        }
    }

    /// The comments on the columns of a table or a view, each with the column's number.
    pub(crate) fn column_comments(&self, class: &Class) -> Vec<(i64, &str)> {
        match &class.kind {
            ClassKind::Table(table) => {
                let number = |at: usize| i64::from(oids::column_number(table, at));
                let of = |at: usize| self.comment(table, Some(at)).map(|text| (number(at), text));
                table.visible_positions().filter_map(of).collect()
            }
            ClassKind::View(view, _) => {
                let numbers = (1..).take(view.columns.len());
                numbers.filter_map(|number| Some((number, self.column_comment(class, number)?))).collect()
            }
            _ => Vec::new(),
        }
    }
}
