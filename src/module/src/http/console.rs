//! Serves a console session over HTTP: opens it for a login, and passes its statements to fibers.

use super::backend::check_logged_in;
use super::fibers;
use crate::host::Session;
use crate::host::audit::{self, Client};
use crate::host::session::SessionOrigin;
use crate::query::activity;
use crate::query::activity::console::{ConsoleSession, StatementOptions};
use crate::query::databases;
use futures::FutureExt;
use futures::future::BoxFuture;
use model::database::MAIN_ALIAS;
use model::{Error, Result};
use postgres::console::{Block, Outcome};
use postgres::excerpt::without_location;
use postgres::session::Port;
use sql::result::StatementResult;
use std::net::SocketAddr;
use std::sync::Arc;
use web::User;
use web::backend::{Console, StatementReply};

const APPLICATION_NAME: &str = "picodata console";

struct HttpConsole {
    user: User,
    session: Arc<ConsoleSession>,
}

/// Opens a console session, whose connection has the number `user.session`.
pub async fn open(
    user: User,
    database: Option<String>,
    peer: SocketAddr,
    port: Port,
    block: Block,
) -> Result<Box<dyn Console>> {
    let register = move || {
        check_logged_in(&user)?;
        let state = databases::connect(database.as_deref().unwrap_or(MAIN_ALIAS), user.id)?;
        let registration = activity::register(user.id, user.name.clone(), &state, peer, port)?;
        registration.client.variables().set("application_name", Some(APPLICATION_NAME), false)?;
        let client = audit::is_open().then(|| Client::new(&user.name, &peer.to_string()));
        let session = Session::new(user.id, SessionOrigin { id: user.session, client, function_caller: None });
        Ok(HttpConsole { user, session: Arc::new(ConsoleSession::new(session, registration, block)) })
    };
    let console = fibers::run(&fibers::CALLS, register).await?;
    tokio::spawn(Arc::clone(&console.session).close_when_ended());
    Ok(Box::new(console))
}

impl Console for HttpConsole {
    fn run(&self, text: Arc<str>) -> BoxFuture<'static, StatementReply> {
        self.session.begin_statement(&text);
        let (user, session, statement) = (self.user.clone(), Arc::clone(&self.session), Arc::clone(&text));
        let run = move || {
            check_logged_in(&user)?;
            Ok(match session.run(&statement, StatementOptions::default())? {
                Outcome::Executed(result) => Some(result.into_map()),
                Outcome::Done => Some(StatementResult::Count(0).into_map()),
                Outcome::Deferred => None,
            })
        };
        let (user, session) = (self.user.id, Arc::clone(&self.session));
        async move {
            let result = fibers::run_statement(user, fibers::ends_transaction(&text), run).await;
            StatementReply { result: result.map_err(without_excerpt), transaction: session.become_idle() }
        }
        .boxed()
    }

    fn cancel(&self) {
        self.session.cancel();
    }

    fn is_ended(&self) -> bool {
        self.session.is_ended()
    }
}

impl Drop for HttpConsole {
    fn drop(&mut self) {
        self.session.end();
    }
}

/// The client shows a position in its own text, of which the statement is only a part.
fn without_excerpt(error: Error) -> Error {
    match error.position() {
        Some(_) => Error { message: without_location(&error).to_owned(), ..error },
        None => error,
    }
}
