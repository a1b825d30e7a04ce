//! Writes the index; the bytes are specified in `docs/formats/block.md`, section "Index".

use std::io::{self, Write};

use bytes::Bytes;
use model::varint;

use super::postings::PostingsWriter;
use super::values::write_list;
use crate::order::LabelTable;

/// Returns the index in version 2, from the table's spool; row `i` is the series at position `rows[i]` of the table.
///
/// # Errors
/// When the spool cannot be written.
pub(crate) fn encode(table: &LabelTable, rows: &[u32]) -> io::Result<Bytes> {
    let mut postings: Vec<Vec<PostingsWriter>> =
        table.values.iter().map(|values| vec![PostingsWriter::default(); values.len()]).collect();
    for (row, series) in rows.iter().enumerate() {
        for cell in table.cells(*series as usize) {
            postings[cell.name as usize][cell.value as usize].push(row as u32);
        }
    }
    let mut out = table.texts.spool.writer();
    write_number(&mut out, rows.len())?;
    write_number(&mut out, table.names.len())?;
    for ((name, values), writers) in table.names.iter().zip(&table.values).zip(postings) {
        let mut lists = Vec::new();
        let entries = values.iter().zip(writers).map(|(value, writer)| {
            let offset = lists.len() as u64;
            writer.finish(&mut lists);
            (table.texts.get(*value), offset)
        });
        // The values may be large, and their length comes before them.
        let mut encoded_values = table.texts.spool.writer();
        write_list(entries, &mut encoded_values)?;
        write_with_length(&mut out, name.as_bytes())?;
        write_number(&mut out, values.len())?;
        write_with_length(&mut out, &encoded_values.finish()?)?;
        write_with_length(&mut out, &lists)?;
    }
    out.finish()
}

fn write_number(out: &mut impl Write, number: usize) -> io::Result<()> {
    let mut bytes = Vec::new();
    varint::push_unsigned(&mut bytes, number as u64);
    out.write_all(&bytes)
}

fn write_with_length(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    write_number(out, bytes.len())?;
    out.write_all(bytes)
}
