//! The table of all runs.
//!
//! Nothing can be printed until the last run has finished, because any run may widen a column.
//! There can be millions of runs, so to save memory, the table stores only the text of the cells. A
//! column whose cells are all equal stores that text just once.

use std::io::{self, BufWriter, Write};
use std::iter;

use serde_json::Value;

use crate::simulate::Fields;

/// The placeholder for a missing or non-scalar value.
const NONE: &str = "-";
/// Terminates each stored cell. No cell can contain this character, because no command-line
/// argument can.
const END: char = '\0';

pub(crate) struct Table {
    /// How many of the first fields of a row are settings. The rest are results.
    settings: usize,
    columns: Vec<Column>,
}

struct Column {
    name: &'static str,
    width: usize,
    first: String,
    /// How many cells at the top equal `first`.
    repeats: usize,
    /// The cells after those, each followed by [`END`].
    rest: String,
}

impl Table {
    pub(crate) fn new(settings: usize) -> Self {
        Self { settings, columns: Vec::new() }
    }

    pub(crate) fn push(&mut self, row: &Fields) {
        if self.columns.is_empty() {
            self.columns = row.iter().map(|(name, value)| Column::new(name, cell(value))).collect();
        }
        for (column, (_, value)) in self.columns.iter_mut().zip(row) {
            column.push(&cell(value));
        }
    }

    /// Writes the common settings on one line, then the headings and one line for each row.
    pub(crate) fn write(&self, output: impl Write) -> io::Result<()> {
        let mut common = Vec::new();
        let mut columns = Vec::new();
        for (place, column) in self.columns.iter().enumerate() {
            let is_constant = column.rest.is_empty();
            if is_constant && column.first == NONE {
                continue;
            }
            if is_constant && place < self.settings {
                common.push(format!("{} {}", column.name, column.first));
            } else {
                columns.push(column.lines());
            }
        }
        let mut output = BufWriter::new(output);
        writeln!(output, "{}\n", common.join(", "))?;
        loop {
            let cells: Vec<_> = columns.iter_mut().filter_map(Iterator::next).collect();
            if cells.is_empty() {
                return output.flush();
            }
            writeln!(output, "{}", cells.join("  ").trim_end())?;
        }
    }
}

impl Column {
    fn new(name: &'static str, first: String) -> Self {
        Self { name, width: name.len(), first, repeats: 0, rest: String::new() }
    }

    fn push(&mut self, cell: &str) {
        self.width = self.width.max(cell.len());
        if self.rest.is_empty() && cell == self.first {
            self.repeats += 1;
        } else {
            self.rest.push_str(cell);
            self.rest.push(END);
        }
    }

    /// Returns the heading and the cells, padded to one width.
    fn lines(&self) -> impl Iterator<Item = String> {
        let top = iter::repeat_n(self.first.as_str(), self.repeats);
        let lines = iter::once(self.name).chain(top).chain(self.rest.split_terminator(END));
        let width = self.width;
        lines.map(move |line| format!("{line:width$}"))
    }
}

fn cell(value: &Value) -> String {
    match value {
        Value::Number(number) => number.to_string(),
        Value::String(text) => text.clone(),
        _ => NONE.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_row_stores_only_the_cells_that_vary() {
        for rows in [10, 1_000] {
            let mut table = Table::new(2);
            for row in 0..rows {
                table.push(&vec![("workers", json!(10)), ("seed", json!(row % 10))]);
            }
            let bytes: usize = table.columns.iter().map(|column| column.rest.len()).sum();
            assert_eq!(bytes, 2 * (rows - 1));
        }
    }
}
