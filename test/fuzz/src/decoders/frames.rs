//! Fuzzes IPROTO as it arrives from a socket in pieces: frames, and the calls and responses in them.

use model::msgpack::write_array_len;
use model::{Code, Error};
use wire::batch::{BatchArgs, answers, operations};
use wire::frame::{self, Answer, Frame};
use wire::greeting::{self, GREETING_BYTES};
use wire::inbound::{Arrival, Inbound};
use wire::parts::{self, Part, RequestId, Requests};

/// The frame size limit. It is small so that oversized frames are tested too.
const FRAME_BYTES_MAX: usize = 4096;

pub fn run(data: &[u8]) {
    let Some((piece, mut rest)) = data.split_first() else { return };
    if let Some(greeting) = rest.first_chunk::<GREETING_BYTES>() {
        let _ = greeting::read(greeting);
    }
    let mut inbound = Inbound::new(FRAME_BYTES_MAX);
    let mut requests = Requests::default();
    while !rest.is_empty() {
        let buffer = inbound.room();
        let count = buffer.len().min(usize::from(*piece) * 8 + 1).min(rest.len());
        buffer[..count].copy_from_slice(&rest[..count]);
        rest = &rest[count..];
        inbound.filled(count);
        loop {
            match inbound.arrival() {
                Ok(Some(Arrival::Frame(frame))) => look(&frame, &mut requests),
                Ok(Some(Arrival::TooLarge { bytes, .. })) => assert!(bytes > FRAME_BYTES_MAX),
                Ok(None) => break,
                Err(_) => return,
            }
        }
    }
}

fn look(frame: &Frame<'_>, requests: &mut Requests) {
    if let Ok(Answer::Values(values)) = frame.answer() {
        let _ = answers(values);
    }
    let _ = frame.auth();
    let Ok((function, args)) = frame.call() else { return };
    let _ = operations(args);
    if let Ok(Some(part)) = Part::read(args) {
        let _ = requests.take(&part);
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
    frame::write_answer(&mut returned, 5, Some(&objects));
    frame::write_answer(&mut returned, 6, None);
    frame::write_error(&mut returned, 7, &Error::new(Code::WrongBucket, "bucket 7 moved").with_hint("ask again"));
    frame::write_answer(&mut returned, 8, Some(&[0xc0; FRAME_BYTES_MAX]));
    frame::write_answer(&mut returned, 9, None);
    let greeted = [&[16][..], &greeting::write(&[3; 32])].concat();
    vec![calls, returned, greeted]
}
