//! Running procedures where their rows are.

use crate::result::StatementResult;
use async_trait::async_trait;
use model::{Result, Routine, Value, msgpack};
use std::sync::Arc;
use std::time::Instant;

/// Runs procedures as one user.
#[async_trait]
pub trait RoutineRunner: Send + Sync {
    /// Runs a procedure's script as one transaction on the replicaset that owns its rows, and returns the result. The
    /// script was compiled for `definitions_version`.
    ///
    /// Errors: those of `Script::run`; `SchemaChanged` when the definitions have changed since; `InvalidStatement` when
    /// its rows are on several replicasets.
    async fn run_script(
        &self,
        routine: &Arc<Routine>,
        definitions_version: u64,
        input: ScriptInput,
        deadline: Instant,
    ) -> Result<StatementResult>;

    /// Runs a Lua procedure on the instance that its definition selects. Returns a MessagePack array of rows, each an
    /// array of values. The call was resolved in `definitions_version`.
    ///
    /// Errors: those that the body raises; `LimitExceeded` when it runs too long without yielding; `SchemaChanged` when
    /// the definitions have changed since.
    async fn run_lua(
        &self,
        routine: &Arc<Routine>,
        definitions_version: u64,
        arguments: Vec<Value>,
        deadline: Instant,
    ) -> Result<Vec<u8>>;

    /// Errors: `Syntax` when the Lua body does not compile.
    async fn check_lua(&self, routine: &Arc<Routine>) -> Result<()>;
}

/// The inputs of a compiled procedure. They are fixed in advance, so that retries and the search for the first bucket
/// that it accesses see the same values.
#[derive(Clone, Debug, PartialEq)]
pub struct ScriptInput {
    /// Values of the parameters, of their types.
    pub arguments: Vec<Value>,
    pub user: String,
    /// The current time for the procedure, in microseconds since 1970-01-01 UTC.
    pub now_us: i64,
    /// Sixteen random bytes for each UUID.
    pub uuids: Vec<u8>,
    /// The next value of each sequence that the procedure uses, fetched in advance.
    pub numbers: Vec<i64>,
}

impl ScriptInput {
    /// Appends the inputs as five MessagePack values: the arguments, the user, the time, the UUIDs and the sequence
    /// values.
    pub fn write(&self, out: &mut Vec<u8>) {
        msgpack::write_array_len(out, self.arguments.len());
        self.arguments.iter().for_each(|argument| argument.write_stored(out));
        msgpack::write_str(out, &self.user);
        msgpack::write_int(out, self.now_us);
        msgpack::write_bin(out, &self.uuids);
        msgpack::write_array_len(out, self.numbers.len());
        self.numbers.iter().for_each(|number| msgpack::write_int(out, *number));
    }
}
