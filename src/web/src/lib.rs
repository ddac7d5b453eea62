//! The HTTP server: metrics, health checks and the console. It runs on its own threads, and reaches the instance only
//! through the trait `Backend`, so it keeps answering while the tx thread does not.
//!
//! | | |
//! |---|---|
//! | `server`, `connections` | the listener, and the limit on connections |
//! | `routes`, `limits`, `response` | the paths; the limits on a request's body; errors as JSON |
//! | `health`, `scrape` | `/health/*` and `/metrics` |
//! | `api`, `console` | the JSON API with its sessions; the files of the web console |

mod api;
pub mod backend;
mod connections;
mod console;
pub mod health;
mod limits;
pub mod response;
mod routes;
mod scrape;
mod server;

pub use backend::{Backend, User};
pub use routes::{Context, Peer};
pub use server::{Server, ServerOptions};

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex whose value stays consistent even if a thread panicked while holding it.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
