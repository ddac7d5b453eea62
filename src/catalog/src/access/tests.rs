//! Compares grants and memberships with a naive model: a set of facts that is searched in full for each check.

use crate::tests::{bootstrap, table};
use crate::*;
use model::access::{ADMIN, ROLE_ID_FIRST, ROLE_ID_STEP};
use model::{
    AccessChange, Code, Error, PasswordVerifier, PrivilegeTarget, RequiredRights, Rights, RoleId, SchemaChange, View,
};
use proptest::prelude::*;
use std::collections::BTreeSet;

struct Cluster {
    state: State,
    index: u64,
}

impl Cluster {
    /// A cluster with the tables `t0` and `t1` of `admin`, and the users `u0` to `u4`.
    fn new() -> Self {
        let mut cluster = Self { state: State::default(), index: 0 };
        cluster.apply(bootstrap(1)).unwrap();
        for name in ["t0", "t1"] {
            cluster.schema(ADMIN, SchemaChange::CreateTable { table: table(name, true) }).unwrap();
        }
        (0..5).for_each(|n| cluster.create(&format!("u{n}")));
        cluster
    }

    fn apply(&mut self, op: Op) -> Result<u64, Error> {
        self.index += 1;
        let applied = self.state.apply(self.index, &Entry::new(op)).into_result();
        self.state.check().unwrap();
        applied
    }

    fn schema(&mut self, by: RoleId, change: SchemaChange) -> Result<u64, Error> {
        self.apply(Op::SchemaPrepare { change, timeout_ms: 0, by })?;
        match self.state.schema.pending.first().map(|pending| pending.id) {
            Some(id) => self.apply(Op::SchemaCommit { id }),
            None => Ok(0),
        }
    }

    fn change(&mut self, by: RoleId, change: AccessChange) -> Result<u64, Error> {
        self.apply(Op::ChangeAccess { change, by })
    }

    fn create(&mut self, name: &str) {
        let change = AccessChange::CreateRole {
            name: name.into(),
            can_log_in: true,
            verifier: None,
            if_not_exists: false,
            valid_until_us: None,
            can_create_databases: None,
            is_superuser: None,
        };
        self.change(ADMIN, change).unwrap();
    }

    fn id(&self, name: &str) -> RoleId {
        self.state.access.role(name).unwrap().id
    }

    fn may(&self, by: RoleId, table: &str, rights: Rights) -> bool {
        let identity = self.state.access.identity(by).unwrap();
        self.state
            .check_privileges(&identity, &[RequiredRights { on: PrivilegeTarget::Table(table.into()), rights }])
            .is_ok()
    }
}

fn user(n: u8) -> String {
    format!("u{}", n % 5)
}

/// A fact: `by` granted `to` a privilege on a table or membership in a role, perhaps with the grant option.
type Fact = (RoleId, RoleId, What, bool);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum What {
    Right(u8, u8),
    Member(RoleId),
}

#[derive(Default)]
struct Naive {
    facts: BTreeSet<Fact>,
    owners: [RoleId; 2],
}

const RIGHTS: [Rights; 2] = [Rights::SELECT, Rights::INSERT];

impl Naive {
    fn is(&self, role: RoleId, of: RoleId) -> bool {
        let through = |(_, to, what, _): &Fact| match what {
            What::Member(next) => *to == role && self.is(*next, of),
            What::Right(..) => false,
        };
        role == of || self.facts.iter().any(through)
    }

    fn root(&self, what: What) -> RoleId {
        match what {
            What::Right(table, _) => self.owners[usize::from(table)],
            What::Member(_) => ADMIN,
        }
    }

    fn may(&self, role: RoleId, what: What) -> bool {
        self.is(role, self.root(what))
            || self.facts.iter().any(|(_, to, granted, _)| *granted == what && self.is(role, *to))
    }

    /// The grantor to record for a grant by `by`.
    fn grantor(&self, by: RoleId, what: What) -> Option<RoleId> {
        if by == ADMIN || self.is(by, self.root(what)) {
            return Some(self.root(what));
        }
        let mut passing =
            self.facts.iter().filter(|(_, to, granted, option)| *granted == what && *option && self.is(by, *to));
        let first = passing.clone().find(|(_, to, ..)| *to == by);
        first.or_else(|| passing.by_ref().min_by_key(|(_, to, ..)| *to)).map(|(_, to, ..)| *to)
    }

    fn add(&mut self, fact: Fact) {
        let (by, to, what, option) = fact;
        let had = self.facts.remove(&(by, to, what, true));
        self.facts.remove(&(by, to, what, false));
        self.facts.insert((by, to, what, option || had));
    }

    /// Keeps only the facts that can be traced back to an owner.
    fn derive(&mut self) {
        let mut kept: BTreeSet<Fact> = BTreeSet::new();
        loop {
            let holds = |fact: &&Fact| {
                let (by, _, what, _) = **fact;
                by == self.root(what)
                    || kept.iter().any(|(_, to, given, option)| (*to, *given) == (by, what) && *option)
            };
            let next: BTreeSet<Fact> = self.facts.iter().filter(holds).copied().collect();
            if next == kept {
                break;
            }
            kept = next;
        }
        self.facts = kept;
    }
}

fn change(kind: u8, [to, what, option]: [u8; 3]) -> (AccessChange, What, bool) {
    let (table, right) = (what % 2, what / 2 % 2);
    let (rights, on) = (RIGHTS[usize::from(right)], vec![PrivilegeTarget::Table(format!("t{table}"))]);
    let (to, roles, option) = (vec![user(to)], vec![user(what)], option % 2 == 0);
    let right = What::Right(table, right);
    let member = What::Member(ROLE_ID_FIRST + ROLE_ID_STEP * RoleId::from(what % 5));
    match kind % 4 {
        0 => (AccessChange::Grant { rights, on, to, grantable: option }, right, true),
        1 => (AccessChange::Revoke { rights, on, from: to, option_only: option, cascade: true }, right, false),
        2 => (AccessChange::GrantRoles { roles, to, grantable: option }, member, true),
        _ => (AccessChange::RevokeRoles { roles, from: to, option_only: option, cascade: true }, member, false),
    }
}

proptest! {
    #[test]
    fn privileges_match_the_naive_model(steps in proptest::collection::vec(any::<[u8; 5]>(), 1..60)) {
        let mut cluster = Cluster::new();
        let mut naive = Naive { owners: [ADMIN; 2], ..Naive::default() };
        for [kind, by, to, what, option] in steps {
            let by = if by % 3 == 0 { ADMIN } else { cluster.id(&user(by)) };
            if kind % 9 == 8 {
                let (table, owner) = (what % 2, cluster.id(&user(to)));
                let old = naive.owners[usize::from(table)];
                let of = PrivilegeTarget::Table(format!("t{table}"));
                let is_given = cluster.change(by, AccessChange::SetOwner { of, to: user(to) }).is_ok();
                prop_assert_eq!(is_given, by == ADMIN || naive.is(by, old) && naive.is(by, owner));
                if is_given {
                    naive.owners[usize::from(table)] = owner;
                    let granted = |fact: &Fact| matches!(fact.2, What::Right(at, _) if at == table) && fact.0 == old;
                    for (_, to, what, option) in naive.facts.clone().into_iter().filter(granted) {
                        naive.facts.remove(&(old, to, what, option));
                        naive.add((owner, to, what, option));
                    }
                }
                continue;
            }
            let (asked, what, gives) = change(kind, [to, what, option]);
            let (to, is_for_option) = (cluster.id(&user(to)), option % 2 == 0);
            let grantor = naive.grantor(by, what);
            let circles = matches!(what, What::Member(of) if gives && naive.is(of, to));
            let is_done = cluster.change(by, asked.clone()).is_ok();
            prop_assert_eq!(is_done, grantor.is_some() && !circles, "{:?} by {}", asked, by);
            if let Some(grantor) = grantor.filter(|_| is_done) {
                if gives {
                    naive.add((grantor, to, what, is_for_option));
                } else {
                    let had = naive.facts.remove(&(grantor, to, what, true)) | naive.facts.remove(&(grantor, to, what, false));
                    if had && is_for_option {
                        naive.facts.insert((grantor, to, what, false));
                    }
                    naive.derive();
                }
            }
            for n in 0..5 {
                let id = cluster.id(&user(n));
                for (table, right) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
                    let may = cluster.may(id, &format!("t{table}"), RIGHTS[usize::from(right)]);
                    prop_assert_eq!(may, naive.may(id, What::Right(table, right)), "u{} t{} {}", n, table, right);
                }
            }
        }
        let bytes = cluster.state.to_bytes().unwrap();
        prop_assert_eq!(State::from_bytes(&bytes, model::Format::NEWEST).unwrap(), cluster.state);
    }
}

fn grant(rights: Rights, on: &str, to: &str, grantable: bool) -> AccessChange {
    AccessChange::Grant { rights, on: vec![PrivilegeTarget::Table(on.into())], to: vec![to.into()], grantable }
}

#[test]
fn a_view_reads_with_the_privileges_of_its_owner() {
    let mut cluster = Cluster::new();
    let (owner, reader) = (cluster.id("u0"), cluster.id("u1"));
    let view = View {
        name: "v".into(),
        columns: vec![("id".into(), "id".into())],
        text: "SELECT id FROM t0".into(),
        uses: vec!["t0".into()],
        calls: Vec::new(),
        rules: None,
        version: 0,
    };
    let make = SchemaChange::CreateView { view, replace: false };
    assert_eq!(cluster.schema(owner, make.clone()).unwrap_err().code, Code::AccessDenied);
    let create = AccessChange::Grant {
        rights: Rights::CREATE,
        on: vec![PrivilegeTarget::Schema],
        to: vec!["u0".into()],
        grantable: false,
    };
    cluster.change(ADMIN, create).unwrap();
    cluster.schema(owner, make).unwrap();
    cluster.change(owner, grant(Rights::SELECT, "v", "u1", false)).unwrap();
    assert!(!cluster.may(reader, "v", Rights::SELECT), "its owner may not read the table");
    cluster.change(ADMIN, grant(Rights::SELECT, "t0", "u0", false)).unwrap();
    assert!(cluster.may(reader, "v", Rights::SELECT));
    assert!(!cluster.may(reader, "t0", Rights::SELECT));
    // A new view with the same name is a different object.
    let drop = SchemaChange::DropView { view: "v".into(), cascade: false };
    assert_eq!(cluster.schema(reader, drop.clone()).unwrap_err().code, Code::AccessDenied);
    cluster.schema(owner, drop).unwrap();
    assert!(cluster.state.owned_by(owner).is_empty());
}

#[test]
fn dropping_a_user_keeps_the_grants_that_it_made() {
    let mut cluster = Cluster::new();
    let (first, second) = (cluster.id("u0"), cluster.id("u1"));
    cluster.change(ADMIN, grant(Rights::SELECT, "t0", "u0", true)).unwrap();
    cluster.change(first, grant(Rights::SELECT, "t0", "u1", false)).unwrap();
    let revoke = |cascade| AccessChange::Revoke {
        rights: Rights::SELECT,
        on: vec![PrivilegeTarget::Table("t0".into())],
        from: vec!["u0".into()],
        option_only: false,
        cascade,
    };
    assert_eq!(cluster.change(ADMIN, revoke(false)).unwrap_err().code, Code::InUse);
    let drop = |name: &str| AccessChange::DropRoles { names: vec![name.into()], if_exists: false };
    cluster.change(ADMIN, drop("u0")).unwrap();
    assert!(cluster.may(second, "t0", Rights::SELECT));
    cluster.create("u0");
    assert_ne!(cluster.id("u0"), first, "a number is never used again");
    // An owner cannot be dropped while it owns objects.
    cluster.change(ADMIN, AccessChange::SetOwner { of: PrivilegeTarget::Table("t1".into()), to: "u0".into() }).unwrap();
    let error = cluster.change(ADMIN, drop("u0")).unwrap_err();
    assert_eq!(error.code, Code::InUse);
    assert!(error.message.contains("table \"t1\"") && error.hint.unwrap().contains("REASSIGN OWNED BY u0"));
    cluster.change(ADMIN, AccessChange::ReassignOwned { from: vec!["u0".into()], to: "u1".into() }).unwrap();
    cluster.change(ADMIN, drop("u0")).unwrap();
    assert!(cluster.may(second, "t1", Rights::DELETE));
}

#[test]
fn invalid_access_changes_are_refused() {
    let mut cluster = Cluster::new();
    let create = |name: &str| AccessChange::CreateRole {
        name: name.into(),
        can_log_in: true,
        verifier: Some(PasswordVerifier { chap_sha1: Some("x".into()), scram_sha_256: None }),
        if_not_exists: false,
        valid_until_us: None,
        can_create_databases: None,
        is_superuser: None,
    };
    let to_public = AccessChange::GrantRoles { roles: vec!["u0".into()], to: vec!["public".into()], grantable: false };
    for (change, code) in [
        (create(""), Code::InvalidStatement),
        (create(&"n".repeat(65_536)), Code::InvalidStatement),
        (create("a\nb"), Code::InvalidStatement),
        (create("pg_mine"), Code::InvalidStatement),
        (create("guest"), Code::InvalidStatement),
        (create("u1"), Code::AlreadyExists),
        (grant(Rights::USAGE, "t0", "u1", false), Code::InvalidStatement),
        (grant(Rights::SELECT, "t9", "u1", false), Code::NoSuchTable),
        (grant(Rights::SELECT, "t0", "u9", false), Code::NoSuchRole),
        (grant(Rights::SELECT, "t0", "public", true), Code::InvalidStatement),
        (to_public, Code::InvalidStatement),
        (AccessChange::DropRoles { names: vec!["admin".into()], if_exists: true }, Code::AccessDenied),
        (AccessChange::RenameRole { name: "admin".into(), to: "root".into() }, Code::AccessDenied),
        (
            AccessChange::AlterRole {
                name: "admin".into(),
                can_log_in: Some(false),
                verifier: None,
                valid_until_us: None,
                can_create_databases: None,
                is_superuser: None,
            },
            Code::AccessDenied,
        ),
    ] {
        let before = cluster.state.clone();
        assert_eq!(cluster.change(ADMIN, change.clone()).unwrap_err().code, code, "{change:?}");
        assert_eq!(State { index: 0, ..before }, State { index: 0, ..cluster.state.clone() });
    }
    for n in 0..access::LOGINS_MAX {
        cluster.change(ADMIN, create(&format!("login{n}"))).unwrap();
    }
    assert_eq!(cluster.change(ADMIN, create("one_more")).unwrap_err().code, Code::LimitExceeded);
    cluster.create("without_password");
}
