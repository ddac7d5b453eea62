//! `Session` between two instances, over sockets that take and give few bytes at a time.

use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::sync::LazyLock;
use tls::{Authority, InstanceCertificate, InstanceFiles, Protocol, Session, Subject};
use tokio_rustls::rustls::{ClientConnection, Connection, ServerConnection};

/// One direction of a non-blocking socket.
struct Pipe {
    bytes: VecDeque<u8>,
    capacity: usize,
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // A socket gives all that it has, whereas the queue would stop at the end of its ring.
        match self.bytes.make_contiguous() {
            [] => Err(ErrorKind::WouldBlock.into()),
            _ => self.bytes.read(buffer),
        }
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.capacity - self.bytes.len() {
            0 => Err(ErrorKind::WouldBlock.into()),
            room => self.bytes.write(&bytes[..bytes.len().min(room)]),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn certificate() -> InstanceCertificate {
    let folder = std::env::temp_dir().join(format!("picodata-session-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let (authority, ca) = Authority::create().unwrap();
    let own = authority.issue(&Subject { name: "i1", hosts: &["db1".into()] }, 1).unwrap();
    let all = folder.join("all.pem");
    std::fs::write(&all, own.certificate + &own.key).unwrap();
    std::fs::write(folder.join("ca.crt"), ca.certificate).unwrap();
    let files = InstanceFiles { certificate: &all, key: &all, ca: &folder.join("ca.crt"), client_ca: None };
    let loaded = InstanceCertificate::load(&files, "db1").unwrap();
    std::fs::remove_dir_all(folder).unwrap();
    loaded
}

fn connect() -> (Session, Session) {
    static CERTIFICATE: LazyLock<InstanceCertificate> = LazyLock::new(certificate);
    let credentials = CERTIFICATE.credentials();
    let config = credentials.connector(Protocol::Calls).config().clone();
    let mut from = Connection::from(ClientConnection::new(config, tls::server_name("db1").unwrap()).unwrap());
    let mut to = Connection::from(ServerConnection::new(credentials.for_instances).unwrap());
    while from.is_handshaking() || to.is_handshaking() {
        let mut bytes = VecDeque::new();
        while from.write_tls(&mut bytes).unwrap() > 0 {}
        while !bytes.is_empty() {
            to.read_tls(&mut bytes).unwrap();
            to.process_new_packets().unwrap();
        }
        std::mem::swap(&mut from, &mut to);
    }
    (Session::new(from), Session::new(to))
}

fn zero_if_blocked(result: io::Result<usize>) -> usize {
    result.unwrap_or_else(|error| {
        assert_eq!(error.kind(), ErrorKind::WouldBlock);
        0
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn all_bytes_arrive_and_a_short_read_leaves_none_behind(
        capacity in prop_oneof![100..5_000usize, Just(65_536), Just(200_000)],
        write_sizes in vec(1_000..100_000usize, 1..8),
        read_size in 1_000..70_000usize,
    ) {
        let sent: Vec<u8> = (0..300_000).map(|at| (at % 251) as u8).collect();
        let (mut sender, mut receiver) = connect();
        let (mut pipe, mut buffer) = (Pipe { bytes: VecDeque::new(), capacity }, vec![0; read_size]);
        let (mut rest, mut received) = (&sent[..], Vec::<u8>::new());
        while !rest.is_empty() || sender.has_unsent() {
            for size in &write_sizes {
                let part = IoSlice::new(&rest[..rest.len().min(*size)]);
                rest = &rest[zero_if_blocked(sender.write(&mut pipe, &[part]))..];
            }
            let mut count = read_size;
            while count == read_size {
                count = zero_if_blocked(receiver.read(&mut pipe, &mut buffer));
                received.extend(&buffer[..count]);
            }
            prop_assert!(pipe.bytes.is_empty());
            prop_assert_eq!(zero_if_blocked(receiver.read(&mut pipe, &mut buffer)), 0);
        }
        prop_assert!(received == sent, "{} of {} bytes", received.len(), sent.len());
    }
}

#[test]
fn a_changed_byte_is_an_error() {
    let (mut sender, mut receiver) = connect();
    let mut pipe = Pipe { bytes: VecDeque::new(), capacity: 1_000 };
    assert_eq!(sender.write(&mut pipe, &[IoSlice::new(b"row")]).unwrap(), 3);
    pipe.bytes[6] ^= 1;
    assert_eq!(receiver.read(&mut pipe, &mut [0; 16]).unwrap_err().kind(), ErrorKind::InvalidData);
}
