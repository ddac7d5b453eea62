//! Which cluster a process without data belongs to: one that a peer knows, or a new one that exactly one of them makes.
//!
//! Every such process asks every address it has heard of, saying who it is and which addresses it has heard of; the
//! one asked adds them to its own. So the sets of all that can reach one another grow to be the same, and only grow.
//!
//! The rule: a process bootstraps when every process in its set has answered that it is waiting too and with that same
//! set, and its own address is the smallest of the set. Two can not both do so: of two that know each other only one is
//! the smallest; and if B did not know A when it decided, then A, which must ask B before it decides, is told that B
//! bootstraps, and joins it. A process may be in the set under several addresses, such as `localhost:3301` and
//! `127.0.0.1:3301`; an address is its own when it answers there itself.

use crate::address::Address;
use crate::member::Member;
use model::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Addresses that a process keeps in mind at most: far above any real list, to bound what strangers can add.
const ADDRESSES_MAX: usize = 4096;

/// The question of one process to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    pub cluster: String,
    pub name: String,
    pub address: Address,
    pub known: BTreeSet<Address>,
    /// Set by a member that opens a connection. Builds before format 7 neither send nor read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub introduction: Option<Introduction>,
}

/// The first request of a member on a new connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    pub caller: Member,
    /// The instances that the caller's catalog has at the address that it connected to.
    pub expects: BTreeSet<String>,
}

impl Hello {
    /// Whether the caller is a member of a cluster of this name, which has an instance of this name at the address.
    pub fn looks_for(&self, cluster: &str, name: &str) -> bool {
        self.cluster == cluster && self.introduction.as_ref().is_some_and(|its| its.expects.contains(name))
    }
}

/// The answer to a `Hello`, of the process that was asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// It has no data either, and looks for a cluster.
    Waiting { name: String, known: BTreeSet<Address> },
    /// It is making the cluster: ask again.
    Bootstrapping,
    /// It is a member of the cluster; `members` are addresses to ask for admission.
    Member {
        cluster_id: String,
        members: BTreeSet<Address>,
        /// Its own name; older builds do not say it.
        #[serde(default)]
        name: Option<String>,
    },
    /// It is this member, and accepts the caller's `Introduction`.
    Accepted(Member),
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Ask these addresses (again).
    Ask(BTreeSet<Address>),
    Bootstrap,
    Join {
        cluster_id: String,
        members: BTreeSet<Address>,
    },
}

/// One process's view of the search.
#[derive(Clone, Debug)]
pub struct Discovery {
    cluster: String,
    name: String,
    address: Address,
    known: BTreeSet<Address>,
    answers: BTreeMap<Address, Answer>,
    bootstrapping: bool,
}

impl Discovery {
    pub fn new(cluster: &str, name: &str, address: Address, peers: impl IntoIterator<Item = Address>) -> Self {
        let mut known: BTreeSet<Address> = peers.into_iter().collect();
        known.insert(address.clone());
        Self {
            cluster: cluster.into(),
            name: name.into(),
            address,
            known,
            answers: BTreeMap::new(),
            bootstrapping: false,
        }
    }

    /// What to say when asking.
    pub fn hello(&self) -> Hello {
        Hello {
            cluster: self.cluster.clone(),
            name: self.name.clone(),
            address: self.address.clone(),
            known: self.known.clone(),
            introduction: None,
        }
    }

    /// Another process asked.
    ///
    /// Errors: `ForeignCluster`; `NameTaken` and `Config` when another waiting process has our name or our address;
    /// `NotReady` for a member, which takes this process for another one.
    pub fn asked(&mut self, hello: &Hello) -> Result<Answer> {
        check_cluster(&self.cluster, &hello.cluster)?;
        if hello.introduction.is_some() {
            // The cluster of an instance that lost its data is found this way even if `peers` names none of it.
            if hello.looks_for(&self.cluster, &self.name) {
                self.learn([&hello.address]);
            }
            return Err(Error::new(Code::NotReady, format!("instance \"{}\" is starting without data", self.name)));
        }
        if hello.name != self.name && hello.address == self.address {
            return Err(address_in_use(&self.address, Some(&self.name)));
        }
        if hello.name == self.name && hello.address != self.address {
            return Err(Error::new(
                Code::NameTaken,
                format!("instance \"{}\" is already starting at {}", self.name, self.address),
            ));
        }
        if self.bootstrapping {
            return Ok(Answer::Bootstrapping);
        }
        self.learn(hello.known.iter().chain([&hello.address]));
        Ok(Answer::Waiting { name: self.name.clone(), known: self.known.clone() })
    }

    /// Another process answered.
    pub fn answered(&mut self, from: Address, answer: Answer) {
        if let Answer::Waiting { known, .. } = &answer {
            self.learn(known);
        }
        self.answers.insert(from, answer);
    }

    /// Another process did not answer: what it said before no longer counts.
    pub fn failed(&mut self, from: &Address) {
        self.answers.remove(from);
    }

    /// The address of the process that would found the cluster, as far as is known: the smallest.
    pub fn founder(&self) -> &Address {
        self.known.first().unwrap_or(&self.address)
    }

    /// Whether this process has heard of no other.
    pub fn is_alone(&self) -> bool {
        self.known.iter().all(|address| self.is_own(address))
    }

    fn is_own(&self, address: &Address) -> bool {
        *address == self.address
            || matches!(self.answers.get(address), Some(Answer::Waiting { name, .. }) if *name == self.name)
    }

    /// What follows from all that is known. After `Bootstrap` it stays `Bootstrap`.
    /// Without `may_found` the process only joins.
    pub fn decide(&mut self, may_found: bool) -> Decision {
        let member = self.answers.values().find_map(|answer| match answer {
            Answer::Member { cluster_id, members, .. } => Some((cluster_id.clone(), members.clone())),
            _ => None,
        });
        if let Some((cluster_id, members)) = member {
            return Decision::Join { cluster_id, members };
        }
        if self.bootstrapping {
            return Decision::Bootstrap;
        }
        let agrees = |address: &Address| matches!(self.answers.get(address), Some(Answer::Waiting { known, .. }) if *known == self.known);
        let others: BTreeSet<Address> = self.known.iter().filter(|a| **a != self.address).cloned().collect();
        if may_found && self.is_own(self.founder()) && others.iter().all(agrees) {
            self.bootstrapping = true;
            return Decision::Bootstrap;
        }
        Decision::Ask(others)
    }

    fn learn<'a>(&mut self, addresses: impl IntoIterator<Item = &'a Address>) {
        for address in addresses {
            if self.known.len() < ADDRESSES_MAX {
                self.known.insert(address.clone());
            }
        }
    }
}

/// The error of a process whose `advertise` leads to another instance.
pub fn address_in_use(address: &Address, by: Option<&str>) -> Error {
    let other = by.map_or_else(|| "another instance".to_owned(), |name| format!("instance \"{name}\""));
    Error::new(Code::Config, format!("advertise is {address}, but {other} runs at that address"))
        .with_hint("set advertise to the address at which others reach this instance")
}

/// Refuses a process of another cluster.
pub fn check_cluster(ours: &str, theirs: &str) -> Result<()> {
    if ours == theirs {
        return Ok(());
    }
    Err(Error::new(Code::ForeignCluster, format!("this is cluster \"{ours}\", not \"{theirs}\""))
        .with_hint("check the options cluster and peers of the instance that asks"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn address(port: u16) -> Address {
        Address { host: "127.0.0.1".into(), port }
    }

    /// Runs processes with these peer lists in an order of steps that the numbers choose; returns the processes that
    /// bootstrap. A step is one process asking one address it knows, or deciding; processes beyond `started` do not
    /// answer.
    fn run(peers: &[Vec<usize>], steps: &[(usize, usize)]) -> Vec<usize> {
        let mut nodes: Vec<Discovery> = peers
            .iter()
            .enumerate()
            .map(|(i, list)| {
                Discovery::new(
                    "c",
                    &format!("i{i}"),
                    address(i as u16 + 1),
                    list.iter().map(|p| address(*p as u16 + 1)),
                )
            })
            .collect();
        let mut bootstrapped = Vec::new();
        let mut member_of = vec![None; peers.len()];
        let fair = (0..40).flat_map(|_| (0..peers.len()).flat_map(|a| (0..=peers.len()).map(move |b| (a, b))));
        for (asker, action) in steps.iter().copied().chain(fair) {
            let (asker, action) = (asker % peers.len(), action % (peers.len() + 1));
            if member_of[asker].is_some() {
                continue;
            }
            if action == peers.len() {
                match nodes[asker].decide(true) {
                    Decision::Bootstrap => {
                        bootstrapped.push(asker);
                        member_of[asker] = Some(asker);
                    }
                    Decision::Join { cluster_id, .. } => member_of[asker] = cluster_id.parse().ok(),
                    Decision::Ask(_) => {}
                }
                continue;
            }
            let target = address(action as u16 + 1);
            if action == asker || !nodes[asker].known.contains(&target) {
                continue;
            }
            let hello = nodes[asker].hello();
            let answer = match member_of[action] {
                Some(cluster) => {
                    Answer::Member { cluster_id: cluster.to_string(), members: BTreeSet::new(), name: None }
                }
                None => nodes[action].asked(&hello).unwrap(),
            };
            nodes[asker].answered(target, answer);
        }
        assert!(member_of.iter().all(Option::is_some), "everyone ends up somewhere: {member_of:?}");
        bootstrapped
    }

    proptest! {
        /// All lists contain process 0, so all processes can reach one another through it.
        #[test]
        fn exactly_one_cluster_in_any_order(
            lists in proptest::collection::vec(proptest::collection::vec(0usize..5, 0..4), 1..5),
            steps in proptest::collection::vec((0usize..5, 0usize..6), 0..200),
        ) {
            let count = lists.len();
            let peers: Vec<Vec<usize>> =
                lists.into_iter().map(|l| l.into_iter().filter(|p| *p < count).chain([0]).collect()).collect();
            prop_assert_eq!(run(&peers, &steps).len(), 1);
        }
    }

    #[test]
    fn nobody_bootstraps_while_a_peer_is_silent() {
        let mut node = Discovery::new("c", "i1", address(1), [address(2)]);
        assert!(matches!(node.decide(true), Decision::Ask(_)));
        node.answered(address(2), Answer::Waiting { name: "i2".into(), known: [address(1), address(2)].into() });
        node.failed(&address(2));
        assert!(matches!(node.decide(true), Decision::Ask(_)));
        node.answered(address(2), Answer::Waiting { name: "i2".into(), known: [address(1), address(2)].into() });
        assert_eq!(node.decide(true), Decision::Bootstrap);
    }

    #[test]
    fn strangers_and_doubles_are_refused() {
        let mut node = Discovery::new("c", "i1", address(1), []);
        let hello = |cluster: &str, name: &str, port| Discovery::new(cluster, name, address(port), []).hello();
        assert_eq!(node.asked(&hello("other", "i2", 2)).unwrap_err().code, Code::ForeignCluster);
        assert_eq!(node.asked(&hello("c", "i1", 2)).unwrap_err().code, Code::NameTaken);
        assert_eq!(node.asked(&hello("c", "i2", 1)).unwrap_err().code, Code::Config);
        assert!(node.asked(&hello("c", "i2", 2)).is_ok());
    }

    #[test]
    fn a_process_recognizes_itself_under_another_address() {
        let mut node = Discovery::new("c", "i1", "localhost:1".parse().unwrap(), [address(1)]);
        assert_eq!(node.decide(true), Decision::Ask([address(1)].into()));
        let answer = node.asked(&node.hello()).unwrap();
        node.answered(address(1), answer);
        assert!(node.is_alone());
        assert!(matches!(node.decide(false), Decision::Ask(_)));
        assert_eq!(node.decide(true), Decision::Bootstrap);
    }

    #[test]
    fn a_member_that_looks_for_this_instance_keeps_it_from_founding() {
        let call = |expected: &str| {
            let caller = Member { cluster_id: "id".into(), name: "i2".into(), uuid: "u".into(), raft_id: 2 };
            let introduction = Some(Introduction { caller, expects: [expected.to_owned()].into() });
            let hello = Hello { introduction, ..Discovery::new("c", "i2", address(2), []).hello() };
            let mut node = Discovery::new("c", "i1", address(1), []);
            assert_eq!(node.asked(&hello).unwrap_err().code, Code::NotReady);
            node.decide(true)
        };
        assert_eq!(call("i1"), Decision::Ask([address(2)].into()));
        assert_eq!(call("i7"), Decision::Bootstrap);
    }
}
