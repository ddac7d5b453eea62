//! Errors of calls to other instances, which also say whether the request may have been executed.

use model::{Code, Error};

/// How far a failed request got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestStatus {
    /// The request did not leave this instance: nothing was done.
    NotSent,
    /// The request was sent and no response came: it may have been executed, or may still be.
    Sent,
    /// The other side responded with this error.
    Answered,
}

#[derive(Clone, Debug)]
pub struct CallError {
    pub error: Error,
    pub status: RequestStatus,
}

impl CallError {
    pub fn not_sent(error: Error) -> CallError {
        CallError { error, status: RequestStatus::NotSent }
    }

    pub fn after_send(error: Error) -> CallError {
        CallError { error, status: RequestStatus::Sent }
    }

    pub fn from_response(error: Error) -> CallError {
        CallError { error, status: RequestStatus::Answered }
    }

    /// The error for a request that changes nothing, or that can be repeated.
    pub fn into_read_error(self) -> Error {
        self.error
    }

    /// The error for a write: without a response, its outcome is `Unknown`.
    pub fn into_write_error(self) -> Error {
        match self.status {
            RequestStatus::NotSent | RequestStatus::Answered => self.error,
            RequestStatus::Sent => {
                Error::new(Code::Unknown, format!("the write may or may not have happened: {}", self.error.message))
                    .with_hint("read before trying again")
            }
        }
    }
}
