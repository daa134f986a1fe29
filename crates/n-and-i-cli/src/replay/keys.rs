//! Reads each row below the header as a key and its loads.

use std::cell::OnceCell;

use crate::replay::columns::Columns;
use crate::replay::number;
use crate::replay::table::{DELIMITERS, Row, Table};
use crate::replay::trace::Key;

/// Returns the keys in the order of the file. Rows without any load, such as footnotes, are left
/// out.
pub(super) fn read(
    table: Table<'_>,
    headings: &[&str],
    columns: &Columns,
) -> Result<Vec<Key>, String> {
    let reader = Reader::new(table, headings, columns);
    let mut keys = Vec::new();
    for row in table.rows() {
        let key = reader.read(&row);
        keys.extend(key.map_err(|problem| format!("line {}: {problem}", table.line_of(&row)))?);
    }
    Ok(keys)
}

/// Reads a row in a time that depends only on that row's length. Otherwise a wide header above many
/// short rows would take quadratic time.
struct Reader<'a> {
    table: Table<'a>,
    headings: &'a [&'a str],
    columns: &'a Columns,
    /// For each column up to the last that a key needs, whether it is a minute.
    is_minute: Vec<bool>,
    /// How many columns are minutes.
    loads: usize,
    /// The file's decimal mark, once a cell has needed it.
    mark: OnceCell<Option<char>>,
}

impl<'a> Reader<'a> {
    fn new(table: Table<'a>, headings: &'a [&'a str], columns: &'a Columns) -> Self {
        let minutes = columns.minutes.iter().flatten().copied();
        let mut is_minute = vec![false; minutes.clone().fold(columns.key, usize::max) + 1];
        for column in minutes.clone() {
            is_minute[column] = true;
        }
        Self { table, headings, columns, is_minute, loads: minutes.count(), mark: OnceCell::new() }
    }

    fn read(&self, row: &Row) -> Result<Option<Key>, String> {
        let name = row.cell(if self.columns.key < row.width() { self.columns.key } else { 0 });
        let refuse = |problem: &str| Err(format!("the row \"{name:.40}\" {problem}"));
        // A stray quote makes one cell of everything up to the next quote.
        if row.cells().any(|cell| cell.contains(['\n', '\r']) && self.could_be_a_row(cell)) {
            return refuse("lacks a closing quote");
        }
        // Skip the header. Files that were joined or printed in pages have it more than once.
        if row.cells().eq(self.headings.iter().copied()) {
            return Ok(None);
        }
        if let Some(column) = self.unheaded_value(row) {
            return refuse(&format!("has a value in column {}, which has no heading", column + 1));
        }
        let has_loads = row.width() > 1 && self.load_cells(row).any(|cell| !cell.is_empty());
        if !has_loads && !self.could_be_a_row(name) {
            return Ok(None);
        }
        if row.width() < self.is_minute.len() {
            let (has, needs) = (row.width(), self.headings.len());
            return refuse(&format!("has only {has} of the header's {needs} cells"));
        }
        let mut loads = Vec::with_capacity(self.columns.minutes.len());
        for minute in &self.columns.minutes {
            loads.push(minute.map_or(Ok(0.0), |column| self.load(row, name, column))?);
        }
        Ok(Some(Key { name: name.to_owned(), loads }))
    }

    /// Returns whether a cell has enough delimiters of any kind for a key and its loads.
    fn could_be_a_row(&self, cell: &str) -> bool {
        cell.bytes().filter(|byte| DELIMITERS.contains(byte)).count() >= self.loads
    }

    /// Returns the first column that has a value but no heading, as when an unquoted `1,500` has
    /// shifted the cells. The keys and the row numbers in the first column need no heading.
    fn unheaded_value(&self, row: &Row) -> Option<usize> {
        (1..row.width()).find(|&column| {
            let is_unheaded = self.headings.get(column).is_none_or(|heading| heading.is_empty());
            is_unheaded && column != self.columns.key && !row.cell(column).is_empty()
        })
    }

    fn load_cells<'b>(&self, row: &'b Row) -> impl Iterator<Item = &'b str> {
        row.cells().zip(&self.is_minute).filter_map(|(cell, is_minute)| is_minute.then_some(cell))
    }

    fn load(&self, row: &Row, name: &str, column: usize) -> Result<f64, String> {
        let cell = row.cell(column);
        number::parse(cell, || *self.mark.get_or_init(|| self.find_mark())).map_err(|problem| {
            let minute = self.headings[column];
            format!("\"{name:.40}\" has \"{cell:.40}\" at {minute:.40}, {problem}")
        })
    }

    /// Returns the decimal mark of the first load that shows it. Between commas, the default is a
    /// point. Other delimiters have no default.
    fn find_mark(&self) -> Option<char> {
        let mut rows = self.table.rows().skip(1);
        let shown = rows.find_map(|row| self.load_cells(&row).find_map(number::decimal_mark));
        shown.or((self.table.delimiter == b',').then_some('.'))
    }
}
