//! The cost of a plan, in index entries read.

/// The cost of another message to the storages.
pub(super) const ROUND: f64 = 50.0;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cost {
    /// The work before the first row, and that for all rows.
    pub startup: f64,
    pub total: f64,
}

impl Cost {
    /// The cost of an operator that returns rows as it finds them.
    pub fn streaming(total: f64) -> Self {
        Self { startup: 0.0, total }
    }

    /// The same work, done before the first row is returned.
    pub fn blocking(self) -> Self {
        Self { startup: self.total, ..self }
    }

    /// Adds work that precedes the first row.
    pub fn after(self, work: f64) -> Self {
        Self { startup: self.startup + work, total: self.total + work }
    }

    /// The work for the first `wanted` of `rows` rows. Matching rows are rarely spread evenly, so this allows for
    /// reading twice their share.
    pub fn of_first(self, wanted: f64, rows: f64) -> f64 {
        self.startup + (self.total - self.startup) * (2.0 * wanted / rows).min(1.0)
    }
}
