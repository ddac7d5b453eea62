//! Matches the names in a file with the columns of a table.

/// Returns a name as SQL would have it: `Unit Price ($)` becomes `unit_price`.
pub fn simplified(name: &str) -> String {
    let words = name.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("_").to_lowercase()
}

/// The names of a table's columns, prepared for matching.
pub struct ColumnNames {
    exact: Vec<String>,
    simplified: Vec<String>,
}

impl ColumnNames {
    pub fn new(columns: &[&str]) -> Self {
        let exact = columns.iter().map(|name| (*name).to_owned()).collect();
        Self { exact, simplified: columns.iter().map(|name| simplified(name)).collect() }
    }

    /// Returns the column with this name, or else the only one that differs just in case, spaces and punctuation.
    pub fn find(&self, name: &str) -> Option<usize> {
        let exactly = |name: &str| self.exact.iter().position(|column| column == name);
        exactly(name).or_else(|| exactly(name.trim())).or_else(|| {
            let name = Some(simplified(name)).filter(|name| !name.is_empty())?;
            let mut matches = (0..self.exact.len()).filter(|at| self.simplified[*at] == name);
            matches.next().filter(|_| matches.next().is_none())
        })
    }
}

/// Returns the names of a new table's columns. Names that differ only in case or punctuation stay as they are.
pub fn new_columns(names: &[String]) -> Vec<String> {
    let simple: Vec<String> = names.iter().map(|name| simplified(name)).collect();
    let is_usable = |name: &String| !name.is_empty() && simple.iter().filter(|other| *other == name).count() == 1;
    let choose = |(name, simple): (&String, &String)| if is_usable(simple) { simple } else { name.trim() }.to_owned();
    names.iter().zip(&simple).map(choose).collect()
}
