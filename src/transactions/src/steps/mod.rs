//! The steps of a commit and of its recovery. The module and the simulator both run this code.
//!
//! A step is an `async fn` over a *host*, which supplies the clocks, the log and the network. Other steps run only at
//! an `.await`. The simulator's futures are pending while they wait. The module's suspend their fiber instead, so there
//! a step is polled once, on the caller's stack.
//!
//! A commit with the home H and another writer P, in time order:
//!
//! | on | step | effect |
//! |---|---|---|
//! | the coordinator | `coordinator::commit` | chooses H, and sends the next two steps |
//! | P | `participant::prepare` | its intents and locks are durable |
//! | H | `participant::decide` | its rows and the decision are durable: the transaction is committed |
//! | H | `delivery::deliver` | sends the next step until it succeeds |
//! | P | `participant::finish` | its rows replace its record |
//! | H | `recovery::run_round` | deletes the decision |

pub mod coordinator;
pub mod delivery;
mod host;
pub mod participant;
pub mod recovery;

pub use host::{CoordinatorHost, Host, ParticipantHost, Timeouts};
