//! The receiver of a result that is too large to be returned whole.

use super::RowSet;
use async_trait::async_trait;
use model::Result;
use std::fmt::Debug;

/// Takes the rows of a query while it runs. The last rows are not sent, but returned as the statement's result. So a
/// small result never reaches the sink.
#[async_trait]
pub trait RowSink: Debug + Send + Sync {
    /// Takes the next rows. The query pauses until this returns.
    async fn send(&self, rows: RowSet) -> Result<()>;

    /// Whether rows were sent. From then on, the query cannot be restarted.
    fn has_rows(&self) -> bool;
}
