//! Discovery: a process without data either finds an existing cluster or agrees with its peers on one founder.
//!
//! Each such process sends its set of known addresses to every address in the set, and both sides merge their sets. A
//! process bootstraps when its own address is the smallest, and all others have responded that they are waiting with
//! the same set. With addresses A < B < C, where all three list only B in `peers`:
//!
//! 1. A contacts B, and both know {A, B}.
//! 2. C contacts B, and both know {A, B, C}.
//! 3. B contacts A, which learns of C. A contacts B and C, and both respond `Waiting` with {A, B, C}.
//! 4. A has the smallest address, so it bootstraps. It responds `Bootstrapping`, and later `Member`.
//! 5. B and C receive `Member` and join.
//!
//! Two connected processes cannot both bootstrap. If they know each other, only one is the smallest. If X did not know
//! Y when it decided, then Y must contact X before deciding, learns that X bootstraps, and joins it. A process may
//! appear under several addresses, such as `localhost:3301` and `127.0.0.1:3301`; it recognises an address as its own
//! when the response from there carries its own name.

use crate::address::Address;
use crate::member::Member;
use model::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of known addresses: far above any real list, to limit what outsiders can add.
const ADDRESSES_MAX: usize = 4096;

/// A discovery request from one process to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    pub cluster: String,
    pub name: String,
    pub address: Address,
    pub known: BTreeSet<Address>,
    /// Set by a member that opens a connection. Builds before format 7 neither send nor read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub introduction: Option<HandshakeRequest>,
}

/// The first request of a member on a new connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandshakeRequest {
    pub caller: Member,
    /// The instances that the caller's catalog lists at the address it connected to.
    pub expects: BTreeSet<String>,
}

impl Hello {
    /// Whether the caller is a member of the named cluster and expects the named instance at this address.
    pub fn expects_instance(&self, cluster: &str, name: &str) -> bool {
        self.cluster == cluster && self.introduction.as_ref().is_some_and(|its| its.expects.contains(name))
    }
}

/// The response to a `Hello`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HelloResponse {
    /// The responder has no data either, and is looking for a cluster.
    Waiting { name: String, known: BTreeSet<Address> },
    /// The responder is creating the cluster: retry later.
    Bootstrapping,
    /// The responder is a member of the cluster; join requests go to the addresses in `members`.
    Member {
        cluster_id: String,
        members: BTreeSet<Address>,
        /// The responder's name; older builds do not send it.
        #[serde(default)]
        name: Option<String>,
    },
    /// The responder is this member, and accepts the caller's `HandshakeRequest`.
    Accepted(Member),
}

/// The next step of discovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiscoveryDecision {
    /// Send a `Hello` to these addresses, possibly again.
    Contact(BTreeSet<Address>),
    Bootstrap,
    Join {
        cluster_id: String,
        members: BTreeSet<Address>,
    },
}

/// The discovery state of one process.
#[derive(Clone, Debug)]
pub struct Discovery {
    cluster: String,
    name: String,
    address: Address,
    known: BTreeSet<Address>,
    answers: BTreeMap<Address, HelloResponse>,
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

    /// Returns the request to send to other processes.
    pub fn hello(&self) -> Hello {
        Hello {
            cluster: self.cluster.clone(),
            name: self.name.clone(),
            address: self.address.clone(),
            known: self.known.clone(),
            introduction: None,
        }
    }

    /// Handles another process's request.
    ///
    /// Errors: `ForeignCluster`; `NameTaken` and `Config` when another waiting process has our name or our address;
    /// `NotReady` if the caller is a member, which mistakes this process for another one.
    pub fn on_request(&mut self, hello: &Hello) -> Result<HelloResponse> {
        check_cluster(&self.cluster, &hello.cluster)?;
        if hello.introduction.is_some() {
            // Remember the calling member's address, so that an instance that lost its data finds its cluster even if
            // `peers` lists none of the members.
            if hello.expects_instance(&self.cluster, &self.name) {
                self.learn([&hello.address]);
            }
            return Err(Error::new(Code::NotReady, format!("instance \"{}\" is starting without data", self.name)));
        }
        if hello.name != self.name && hello.address == self.address {
            return Err(address_in_use_error(&self.address, Some(&self.name)));
        }
        if hello.name == self.name && hello.address != self.address {
            return Err(Error::new(
                Code::NameTaken,
                format!("instance \"{}\" is already starting at {}", self.name, self.address),
            ));
        }
        if self.bootstrapping {
            return Ok(HelloResponse::Bootstrapping);
        }
        self.learn(hello.known.iter().chain([&hello.address]));
        Ok(HelloResponse::Waiting { name: self.name.clone(), known: self.known.clone() })
    }

    /// Records another process's response.
    pub fn on_response(&mut self, from: Address, answer: HelloResponse) {
        if let HelloResponse::Waiting { known, .. } = &answer {
            self.learn(known);
        }
        self.answers.insert(from, answer);
    }

    /// Discards the earlier response of a process that has failed to respond.
    pub fn on_failure(&mut self, from: &Address) {
        self.answers.remove(from);
    }

    /// Returns the smallest known address: that of the process that would found the cluster.
    pub fn founder(&self) -> &Address {
        self.known.first().unwrap_or(&self.address)
    }

    /// Whether this process knows of no other.
    pub fn is_alone(&self) -> bool {
        self.known.iter().all(|address| self.is_own(address))
    }

    fn is_own(&self, address: &Address) -> bool {
        *address == self.address
            || matches!(self.answers.get(address), Some(HelloResponse::Waiting { name, .. }) if *name == self.name)
    }

    /// Decides the next step from the responses so far. `Bootstrap` is final. Without `may_found` the process only
    /// joins.
    pub fn decide(&mut self, may_found: bool) -> DiscoveryDecision {
        let member = self.answers.values().find_map(|answer| match answer {
            HelloResponse::Member { cluster_id, members, .. } => Some((cluster_id.clone(), members.clone())),
            _ => None,
        });
        if let Some((cluster_id, members)) = member {
            return DiscoveryDecision::Join { cluster_id, members };
        }
        if self.bootstrapping {
            return DiscoveryDecision::Bootstrap;
        }
        let agrees = |address: &Address| matches!(self.answers.get(address), Some(HelloResponse::Waiting { known, .. }) if *known == self.known);
        let others: BTreeSet<Address> = self.known.iter().filter(|a| **a != self.address).cloned().collect();
        if may_found && self.is_own(self.founder()) && others.iter().all(agrees) {
            self.bootstrapping = true;
            return DiscoveryDecision::Bootstrap;
        }
        DiscoveryDecision::Contact(others)
    }

    fn learn<'a>(&mut self, addresses: impl IntoIterator<Item = &'a Address>) {
        for address in addresses {
            if self.known.len() < ADDRESSES_MAX {
                self.known.insert(address.clone());
            }
        }
    }
}

/// Returns the error for an `advertise` address at which another instance is running.
pub fn address_in_use_error(address: &Address, by: Option<&str>) -> Error {
    let other = by.map_or_else(|| "another instance".to_owned(), |name| format!("instance \"{name}\""));
    Error::new(Code::Config, format!("option advertise is {address}, but {other} runs at that address"))
        .with_hint("set advertise to the address at which others reach this instance")
}

/// Refuses a process of another cluster.
pub fn check_cluster(ours: &str, theirs: &str) -> Result<()> {
    if ours == theirs {
        return Ok(());
    }
    Err(Error::new(Code::ForeignCluster, format!("this is cluster \"{ours}\", not \"{theirs}\""))
        .with_hint("check the options cluster and peers of the connecting instance"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn address(port: u16) -> Address {
        Address { host: "127.0.0.1".into(), port }
    }

    /// Runs processes with these peer lists in the order given by `steps`, then in a fair order, and returns those that
    /// bootstrap. In each step one process contacts one known address, or decides.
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
        for (caller, action) in steps.iter().copied().chain(fair) {
            let (caller, action) = (caller % peers.len(), action % (peers.len() + 1));
            if member_of[caller].is_some() {
                continue;
            }
            if action == peers.len() {
                match nodes[caller].decide(true) {
                    DiscoveryDecision::Bootstrap => {
                        bootstrapped.push(caller);
                        member_of[caller] = Some(caller);
                    }
                    DiscoveryDecision::Join { cluster_id, .. } => member_of[caller] = cluster_id.parse().ok(),
                    DiscoveryDecision::Contact(_) => {}
                }
                continue;
            }
            let target = address(action as u16 + 1);
            if action == caller || !nodes[caller].known.contains(&target) {
                continue;
            }
            let hello = nodes[caller].hello();
            let answer = match member_of[action] {
                Some(cluster) => {
                    HelloResponse::Member { cluster_id: cluster.to_string(), members: BTreeSet::new(), name: None }
                }
                None => nodes[action].on_request(&hello).unwrap(),
            };
            nodes[caller].on_response(target, answer);
        }
        assert!(member_of.iter().all(Option::is_some), "everyone ends up somewhere: {member_of:?}");
        bootstrapped
    }

    proptest! {
        /// All lists contain process 0, so all processes can reach one another through it.
        #[test]
        fn exactly_one_process_bootstraps_in_any_order(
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
        assert!(matches!(node.decide(true), DiscoveryDecision::Contact(_)));
        node.on_response(
            address(2),
            HelloResponse::Waiting { name: "i2".into(), known: [address(1), address(2)].into() },
        );
        node.on_failure(&address(2));
        assert!(matches!(node.decide(true), DiscoveryDecision::Contact(_)));
        node.on_response(
            address(2),
            HelloResponse::Waiting { name: "i2".into(), known: [address(1), address(2)].into() },
        );
        assert_eq!(node.decide(true), DiscoveryDecision::Bootstrap);
    }

    #[test]
    fn other_clusters_and_duplicate_names_or_addresses_are_refused() {
        let mut node = Discovery::new("c", "i1", address(1), []);
        let hello = |cluster: &str, name: &str, port| Discovery::new(cluster, name, address(port), []).hello();
        assert_eq!(node.on_request(&hello("other", "i2", 2)).unwrap_err().code, Code::ForeignCluster);
        assert_eq!(node.on_request(&hello("c", "i1", 2)).unwrap_err().code, Code::NameTaken);
        assert_eq!(node.on_request(&hello("c", "i2", 1)).unwrap_err().code, Code::Config);
        assert!(node.on_request(&hello("c", "i2", 2)).is_ok());
    }

    #[test]
    fn a_process_recognizes_itself_under_another_address() {
        let mut node = Discovery::new("c", "i1", "localhost:1".parse().unwrap(), [address(1)]);
        assert_eq!(node.decide(true), DiscoveryDecision::Contact([address(1)].into()));
        let answer = node.on_request(&node.hello()).unwrap();
        node.on_response(address(1), answer);
        assert!(node.is_alone());
        assert!(matches!(node.decide(false), DiscoveryDecision::Contact(_)));
        assert_eq!(node.decide(true), DiscoveryDecision::Bootstrap);
    }

    #[test]
    fn an_instance_known_to_an_existing_cluster_does_not_bootstrap_a_new_one() {
        let call = |expected: &str| {
            let caller = Member { cluster_id: "id".into(), name: "i2".into(), uuid: "u".into(), raft_id: 2 };
            let introduction = Some(HandshakeRequest { caller, expects: [expected.to_owned()].into() });
            let hello = Hello { introduction, ..Discovery::new("c", "i2", address(2), []).hello() };
            let mut node = Discovery::new("c", "i1", address(1), []);
            assert_eq!(node.on_request(&hello).unwrap_err().code, Code::NotReady);
            node.decide(true)
        };
        assert_eq!(call("i1"), DiscoveryDecision::Contact([address(2)].into()));
        assert_eq!(call("i7"), DiscoveryDecision::Bootstrap);
    }
}
