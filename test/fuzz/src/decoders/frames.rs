//! Fuzzes IPROTO as it arrives from a socket in pieces: frames, and the calls and responses in them.

use model::msgpack::write_array_len;
use model::{Code, Error};
use wire::batch::{BatchArgs, operations, split_results};
use wire::frame::{self, Frame, ResponseBody};
use wire::greeting::{self, GREETING_BYTES};
use wire::inbound::{Inbound, InboundItem};
use wire::parts::{self, RequestAssembler, RequestId, RequestPart};

/// The frame size limit. It is small so that oversized frames are tested too.
const FRAME_BYTES_MAX: usize = 4096;

pub fn run(data: &[u8]) {
    let Some((piece, mut rest)) = data.split_first() else { return };
    if let Some(greeting) = rest.first_chunk::<GREETING_BYTES>() {
        let _ = greeting::read(greeting);
    }
    let mut inbound = Inbound::new(FRAME_BYTES_MAX);
    let mut requests = RequestAssembler::default();
    while !rest.is_empty() {
        let buffer = inbound.free_space();
        let count = buffer.len().min(usize::from(*piece) * 8 + 1).min(rest.len());
        buffer[..count].copy_from_slice(&rest[..count]);
        rest = &rest[count..];
        inbound.on_read(count);
        loop {
            match inbound.next_item() {
                Ok(Some(InboundItem::Frame(frame))) => check_frame(&frame, &mut requests),
                Ok(Some(InboundItem::TooLarge { bytes, .. })) => assert!(bytes > FRAME_BYTES_MAX),
                Ok(None) => break,
                Err(_) => return,
            }
        }
    }
}

fn check_frame(frame: &Frame<'_>, requests: &mut RequestAssembler) {
    if let Ok(ResponseBody::Values(values)) = frame.response() {
        let _ = split_results(values);
    }
    let _ = frame.auth();
    let Ok((function, args)) = frame.call() else { return };
    let _ = operations(args);
    if let Ok(Some(part)) = RequestPart::read(args) {
        let _ = requests.add_part(&part);
    }
    let mut again = Vec::new();
    frame::write_call(&mut again, frame.sync, function, args);
    let (frame, length) = frame::split(&again, usize::MAX).expect("a frame").expect("a whole frame");
    assert_eq!((frame.call(), length), (Ok((function, args)), again.len()));
}

pub fn seeds() -> Vec<Vec<u8>> {
    let mut calls = vec![1];
    let mut batch = BatchArgs::default();
    (0..3).for_each(|at| batch.push(&[0x92, at, 0xa1, b'x']));
    frame::write_call(&mut calls, 7 << 32 | 3, "picodata.peer.batch", batch.finish());
    frame::write_auth(&mut calls, 1, "pico_service", &[9; 20]);
    for part in parts::split(RequestId { sender: 1, number: 2 }, &[0x91, 0x05]) {
        let mut args = Vec::new();
        part.write(&mut args);
        frame::write_call(&mut calls, 2, "picodata.peer.batch", &args);
    }
    let mut returned = vec![255];
    let mut objects = Vec::new();
    write_array_len(&mut objects, 2);
    objects.extend([0x91, 1, 0xc0]);
    frame::write_response(&mut returned, 5, Some(&objects));
    frame::write_response(&mut returned, 6, None);
    frame::write_error(&mut returned, 7, &Error::new(Code::WrongBucket, "bucket 7 moved").with_hint("ask again"));
    frame::write_response(&mut returned, 8, Some(&[0xc0; FRAME_BYTES_MAX]));
    frame::write_response(&mut returned, 9, None);
    let greeted = [&[16][..], &greeting::write(&[3; 32])].concat();
    vec![calls, returned, greeted]
}
