//! Writes the messages that every statement sends. Those of `pgwire` own their strings, and would need allocations.

use crate::copy::{CopyDirection, CopyFormat};
use bytes::{BufMut, BytesMut};
use postgres::encoding::Encoding;
use postgres::errors::message_fields;
use postgres::notices::QueuedNotice;
use postgres::notifications::Received;
use postgres::tag::Tag;
use postgres::types::{Field, Format, Type};
use std::fmt::Write;

/// The messages that have no body, by their type.
#[derive(Clone, Copy)]
#[repr(u8)]
pub enum BodylessMessage {
    ParseComplete = b'1',
    BindComplete = b'2',
    CloseComplete = b'3',
    CopyDone = b'c',
    EmptyQuery = b'I',
    NoData = b'n',
    PortalSuspended = b's',
}

fn message(out: &mut BytesMut, message_type: u8, body: impl FnOnce(&mut BytesMut)) {
    out.put_slice(&[message_type, 0, 0, 0, 0]);
    let start = out.len() - 4;
    body(out);
    let length = (out.len() - start) as u32;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// Writes a string with its terminator, which must not occur within it.
fn string(encoding: Encoding, out: &mut BytesMut, text: &str) {
    text.split('\0').for_each(|part| out.put_slice(&encoding.encode_lossy(part)));
    out.put_u8(0);
}

pub fn write_bodyless(out: &mut BytesMut, signal: BodylessMessage) {
    message(out, signal as u8, |_| {});
}

pub fn write_ready_for_query(out: &mut BytesMut, status: u8) {
    message(out, b'Z', |out| out.put_u8(status));
}

pub fn write_command_complete(out: &mut BytesMut, tag: &Tag, count: u64) {
    message(out, b'C', |out| {
        out.put_slice(tag.name.as_bytes());
        if tag.has_count {
            // The buffer grows as needed, so this cannot fail.
            _ = write!(out, " {count}");
        }
        out.put_u8(0);
    });
}

pub fn write_parameter_status(encoding: Encoding, out: &mut BytesMut, name: &str, value: &str) {
    message(out, b'S', |out| [name, value].into_iter().for_each(|text| string(encoding, out, text)));
}

pub fn write_notice(encoding: Encoding, out: &mut BytesMut, notice: &QueuedNotice) {
    write_report(encoding, out, b'N', message_fields(&notice.content, notice.severity.name()));
}

/// Writes ErrorResponse or NoticeResponse.
pub fn write_report(encoding: Encoding, out: &mut BytesMut, message_type: u8, fields: Vec<(u8, String)>) {
    message(out, message_type, |out| {
        for (kind, text) in fields {
            out.put_u8(kind);
            string(encoding, out, &text);
        }
        out.put_u8(0);
    });
}

pub fn write_notification(encoding: Encoding, out: &mut BytesMut, received: &Received) {
    message(out, b'A', |out| {
        out.put_i32(received.pid);
        string(encoding, out, &received.notification.channel);
        string(encoding, out, &received.notification.payload);
    });
}

pub fn write_parameter_description(out: &mut BytesMut, types: &[Type]) {
    message(out, b't', |out| {
        out.put_u16(types.len() as u16);
        types.iter().for_each(|ty| out.put_u32(ty.0));
    });
}

/// Writes CopyInResponse or CopyOutResponse, for data with `width` columns.
pub fn write_copy_response(out: &mut BytesMut, direction: CopyDirection, format: CopyFormat, width: usize) {
    let is_binary = format == CopyFormat::Binary;
    message(out, if direction == CopyDirection::In { b'G' } else { b'H' }, |out| {
        out.put_u8(is_binary.into());
        out.put_u16(width as u16);
        (0..width).for_each(|_| out.put_i16(is_binary.into()));
    });
}

/// Writes RowDescription, or NoData for a statement that returns no rows.
pub fn write_row_description(encoding: Encoding, out: &mut BytesMut, fields: Option<&[Field]>, formats: &[Format]) {
    let Some(fields) = fields else { return write_bodyless(out, BodylessMessage::NoData) };
    message(out, b'T', |out| {
        out.put_u16(fields.len() as u16);
        for (at, field) in fields.iter().enumerate() {
            let (table, column) = field.source.unwrap_or_default();
            string(encoding, out, &field.name);
            out.put_u32(table);
            out.put_i16(column);
            out.put_u32(field.ty.0);
            out.put_i16(field.ty.length());
            out.put_i32(field.modifier);
            out.put_i16((Format::of_column(formats, at) == Format::Binary).into());
        }
    });
}
