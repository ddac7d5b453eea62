//! A value that is parsed from PEM files, and again when they change.
//!
//! The files are read for each new connection, which costs little beside the handshake. That needs no signal, and works
//! however they are replaced: in place, by renaming, or through a symbolic link. While they are unusable, as between
//! the renewal of a certificate and of its key, the last good version stays in use.

use crate::pem::PemFile;
use model::{Error, Result};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

type Parser<T> = Box<dyn Fn(&mut Sources) -> Result<T> + Send + Sync>;

pub(crate) struct Reloading<T> {
    parse: Parser<T>,
    state: Mutex<State<T>>,
}

/// The files that a value was parsed from.
#[derive(Default)]
pub(crate) struct Sources(Vec<PemFile>);

struct State<T> {
    value: T,
    sources: Sources,
    /// The reason why the files, as last read, are not in use.
    failure: Option<Error>,
}

impl Sources {
    pub fn read(&mut self, path: &Path) -> Result<PemFile> {
        PemFile::read(path).inspect(|file| self.0.push(file.clone()))
    }
}

impl<T: Clone> Reloading<T> {
    /// `parse` must read the certificate first.
    pub fn load(parse: impl Fn(&mut Sources) -> Result<T> + Send + Sync + 'static) -> Result<Self> {
        let mut sources = Sources::default();
        let value = parse(&mut sources)?;
        Ok(Self { parse: Box::new(parse), state: Mutex::new(State { value, sources, failure: None }) })
    }

    pub fn get(&self) -> T {
        self.refresh().value.clone()
    }

    pub fn is_stale(&self) -> bool {
        self.refresh().failure.is_some()
    }

    fn refresh(&self) -> MutexGuard<'_, State<T>> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let failure =
            if state.sources.0.iter().all(PemFile::is_unchanged) { None } else { self.reload(&mut state).err() };
        if let Some(error) = failure.as_ref().filter(|_| failure != state.failure) {
            log::warn!("tls: the previous certificate stays in use: {error}");
        }
        state.failure = failure;
        state
    }

    fn reload(&self, state: &mut State<T>) -> Result<()> {
        let mut sources = Sources::default();
        state.value = (self.parse)(&mut sources)?;
        if let Some(certificate) = sources.0.first() {
            log::info!("tls: reloaded the certificate {}", certificate.path().display());
        }
        state.sources = sources;
        Ok(())
    }
}
