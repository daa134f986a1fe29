//! Splits a file of recorded load into rows and cells.

use std::iter;

use csv::{ReaderBuilder, StringRecord};

/// The separators of cells that a file may use.
pub(super) const DELIMITERS: [u8; 3] = *b",;\t";

/// The part of a file that starts at its header.
#[derive(Clone, Copy)]
pub(super) struct Table<'a> {
    pub(super) text: &'a str,
    pub(super) delimiter: u8,
    /// The number of rows above the header, without blank ones.
    pub(super) titles: usize,
}

impl Table<'_> {
    /// Returns the header and the rows below it, without blank rows.
    pub(super) fn rows(self) -> impl Iterator<Item = Row> {
        let mut reader = ReaderBuilder::new()
            .delimiter(self.delimiter)
            .has_headers(false)
            .flexible(true)
            .from_reader(self.text.as_bytes());
        // The reader's own iterator makes each row as large as the widest one so far, so short rows
        // below a wide header would take quadratic time.
        let rows = iter::from_fn(move || {
            let mut record = StringRecord::with_capacity(128, 16);
            // A flexible reader cannot fail on valid text in memory.
            reader.read_record(&mut record).ok()?.then_some(Row(record))
        });
        rows.filter(|row| row.cells().any(|cell| !cell.is_empty())).skip(self.titles)
    }

    /// Returns the row directly above the header, if there is one.
    pub(super) fn last_title(self) -> Option<Row> {
        Self { titles: self.titles.checked_sub(1)?, ..self }.rows().next()
    }

    /// Returns the line in which the row starts, counting from 1. This scans the text, so use it
    /// only for errors.
    pub(super) fn line_of(self, row: &Row) -> usize {
        let offset = row.0.position().and_then(|start| usize::try_from(start.byte()).ok());
        let rest = self.text.get(offset.unwrap_or(0)..).unwrap_or_default();
        // The row's position is that of the blank lines before it.
        let rest = rest.trim_start_matches(['\r', '\n']);
        let before = &self.text[..self.text.len() - rest.len()];
        1 + before.matches(['\r', '\n']).count() - before.matches("\r\n").count()
    }
}

/// A row's cells, without the whitespace around them. Columns count from 0.
pub(super) struct Row(StringRecord);

impl Row {
    pub(super) fn width(&self) -> usize {
        self.0.len()
    }

    /// Returns a cell, which is empty if the row ends before that column.
    pub(super) fn cell(&self, column: usize) -> &str {
        self.0.get(column).unwrap_or_default().trim()
    }

    pub(super) fn cells(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(str::trim)
    }
}
