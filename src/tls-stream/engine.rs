//! One connection's state in rustls, behind its unbuffered interface. No I/O happens here.
//!
//! rustls gets one whole record at a time. It remembers positions in its input while a handshake message spans
//! records, and must then see the same input in every call, also in one that only encrypts. The buffer of the socket
//! can't be that input, because the kernel has it during a receive. So such records wait in `held`.

use std::collections::VecDeque;
use std::io;

use bytes::{Buf, Bytes, BytesMut};
use rustls::client::UnbufferedClientConnection;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncryptError, UnbufferedStatus, WriteTraffic,
};
use rustls::{CommonState, Error, InvalidMessage};

const HEADER_BYTES: usize = 5;
const PLAIN_RECORD_BYTES_MAX: usize = 16 << 10;
/// With the header. RFC 5246, section 6.2.3.
pub(crate) const RECORD_BYTES_MAX: usize = HEADER_BYTES + PLAIN_RECORD_BYTES_MAX + 2048;
/// What our ciphers add to a record at most: the header, a nonce and a tag.
const OVERHEAD_BYTES: usize = HEADER_BYTES + 8 + 16;
/// Twice the largest handshake message that rustls takes.
const HELD_BYTES_MAX: usize = 128 << 10;
/// Plain bytes that are encrypted for one send. They stay in the CPU's cache until the kernel has them.
const PIECE_BYTES_MAX: usize = 8 * PLAIN_RECORD_BYTES_MAX;

pub(crate) enum Side {
    Client(UnbufferedClientConnection),
    Server(UnbufferedServerConnection),
}

pub(crate) struct Engine {
    side: Side,
    /// Records of a handshake message that is not complete.
    held: Vec<u8>,
    buffers: Buffers,
    /// rustls must not be given input after an error.
    failure: Option<Error>,
}

#[derive(Default)]
struct Buffers {
    /// Decrypted bytes that no receiver had room for: one record at most.
    plain: BytesMut,
    /// Records for the next send.
    outgoing: Vec<u8>,
    /// The other side has said that it sends no more.
    is_closed: bool,
}

/// What is to be written once rustls has taken its input.
#[derive(Clone, Copy)]
enum Write<'a> {
    Nothing,
    Data(&'a [u8]),
    Close,
}

impl Engine {
    pub(crate) fn new(side: Side) -> Box<Self> {
        Box::new(Self {
            side,
            held: Vec::new(),
            buffers: Buffers::default(),
            failure: None,
        })
    }

    pub(crate) fn state(&self) -> &CommonState {
        match &self.side {
            Side::Client(connection) => connection,
            Side::Server(connection) => connection,
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.buffers.is_closed
    }

    /// # Errors
    /// The first failure of this connection.
    pub(crate) fn check(&self) -> io::Result<()> {
        self.failure.clone().map_or(Ok(()), |why| Err(invalid(why)))
    }

    pub(crate) fn take_outgoing(&mut self) -> Bytes {
        std::mem::take(&mut self.buffers.outgoing).into()
    }

    /// Takes records from `raw` until the handshake is over. After a failure, the alert is among the outgoing records.
    pub(crate) fn shake(&mut self, raw: &mut BytesMut) {
        let mut no_room = BytesMut::new();
        self.run(None, &mut no_room, Write::Nothing);
        while self.state().is_handshaking() && self.take_record(raw, &mut no_room) {}
    }

    /// Decrypts records from `raw`, and appends to `into` up to its capacity.
    pub(crate) fn open(&mut self, raw: &mut BytesMut, into: &mut BytesMut) {
        let plain = &mut self.buffers.plain;
        if !plain.is_empty() {
            let count = plain.len().min(room(into));
            into.extend_from_slice(&plain[..count]);
            plain.advance(count);
        }
        while room(into) > 0 && self.take_record(raw, into) {}
    }

    /// Encrypts the next piece of `parts` into full records, however small the parts are. No part is empty.
    pub(crate) fn seal(&mut self, parts: &mut VecDeque<Bytes>) {
        let mut left = 0;
        for part in parts.iter() {
            left = PIECE_BYTES_MAX.min(left + part.len());
            if left == PIECE_BYTES_MAX {
                break;
            }
        }
        self.buffers.outgoing.reserve(sealed_bytes_max(left));
        let mut gathered = Vec::new();
        let mut no_room = BytesMut::new();
        while let Some(part) = parts.front_mut().filter(|_| left > 0) {
            let record_bytes = (gathered.len() + left).min(PLAIN_RECORD_BYTES_MAX);
            let count = part.len().min(record_bytes - gathered.len());
            if count == record_bytes {
                self.run(None, &mut no_room, Write::Data(&part[..count]));
            } else {
                gathered.reserve_exact(record_bytes - gathered.len());
                gathered.extend_from_slice(&part[..count]);
            }
            if gathered.len() == record_bytes {
                self.run(None, &mut no_room, Write::Data(&gathered));
                gathered.clear();
            }
            left -= count;
            part.advance(count);
            if part.is_empty() {
                parts.pop_front();
            }
        }
    }

    /// Puts `close_notify` among the outgoing records.
    pub(crate) fn seal_close(&mut self) {
        self.run(None, &mut BytesMut::new(), Write::Close);
    }

    /// False if there is no whole record, or the connection has ended.
    fn take_record(&mut self, raw: &mut BytesMut, into: &mut BytesMut) -> bool {
        if self.failure.is_some() || self.buffers.is_closed {
            return false;
        }
        match record_bytes(raw) {
            Ok(Some(bytes)) => {
                self.run(Some(&mut raw[..bytes]), into, Write::Nothing);
                raw.advance(bytes);
                return true;
            }
            Ok(None) => {}
            Err(why) => self.failure = Some(why),
        }
        false
    }

    fn run(&mut self, record: Option<&mut [u8]>, into: &mut BytesMut, write: Write<'_>) {
        if self.failure.is_some() {
            return;
        }
        let mut held = std::mem::take(&mut self.held);
        let done = match record {
            Some(record) if held.is_empty() => {
                let taken = self.drive(record, into, write);
                taken.map(|taken| held.extend_from_slice(&record[taken..]))
            }
            _ => {
                held.extend_from_slice(record.unwrap_or_default());
                let taken = self.drive(&mut held, into, write);
                taken.map(|taken| drop(held.drain(..taken)))
            }
        };
        self.failure = done.err();
        match held.len() {
            0 => {}
            1..=HELD_BYTES_MAX => self.held = held,
            _ => self.failure = Some(InvalidMessage::HandshakePayloadTooLarge.into()),
        }
    }

    /// Returns how many bytes of `input` rustls is done with.
    fn drive(
        &mut self,
        input: &mut [u8],
        into: &mut BytesMut,
        write: Write<'_>,
    ) -> Result<usize, Error> {
        let mut taken = 0;
        loop {
            match self.step(&mut input[taken..], into, write) {
                Ok((count, Progress::GoesOn)) => taken += count,
                Ok((count, Progress::Rests)) => return Ok(taken + count),
                Err(why) => {
                    // rustls gives what it has queued, such as the alert, before it looks at any input.
                    while self.state().wants_write()
                        && self.step(&mut [], into, Write::Nothing).is_ok()
                    {}
                    return Err(why);
                }
            }
        }
    }

    fn step(
        &mut self,
        input: &mut [u8],
        into: &mut BytesMut,
        write: Write<'_>,
    ) -> Result<(usize, Progress), Error> {
        match &mut self.side {
            Side::Client(side) => self
                .buffers
                .follow(side.process_tls_records(input), into, write),
            Side::Server(side) => self
                .buffers
                .follow(side.process_tls_records(input), into, write),
        }
    }
}

enum Progress {
    GoesOn,
    /// rustls waits for input, and the write is done.
    Rests,
}

impl Buffers {
    /// Does what rustls asks for. Returns how many bytes of the input it is done with.
    fn follow<Data>(
        &mut self,
        status: UnbufferedStatus<'_, '_, Data>,
        into: &mut BytesMut,
        write: Write<'_>,
    ) -> Result<(usize, Progress), Error> {
        let mut taken = status.discard;
        match status.state? {
            ConnectionState::ReadTraffic(mut traffic) => {
                while let Some(record) = traffic.next_record() {
                    let record = record?;
                    let (now, later) = record
                        .payload
                        .split_at(record.payload.len().min(room(into)));
                    into.extend_from_slice(now);
                    self.plain.extend_from_slice(later);
                    taken += record.discard;
                }
            }
            ConnectionState::EncodeTlsData(mut data) => {
                self.append(0, |space| match data.encode(space) {
                    Ok(count) => Ok(Ok(count)),
                    Err(EncodeError::InsufficientSize(size)) => Ok(Err(size.required_size)),
                    Err(why) => Err(Error::General(why.to_string())),
                })?
            }
            // What is outgoing leaves before anything that is encrypted later.
            ConnectionState::TransmitTlsData(data) => data.done(),
            ConnectionState::PeerClosed => self.is_closed = true,
            ConnectionState::WriteTraffic(traffic) => {
                self.write(traffic, write)?;
                return Ok((taken, Progress::Rests));
            }
            _ if matches!(write, Write::Data(_)) => return Err(Error::EncryptError),
            _ => return Ok((taken, Progress::Rests)),
        }
        Ok((taken, Progress::GoesOn))
    }

    fn write<Data>(
        &mut self,
        mut traffic: WriteTraffic<'_, Data>,
        write: Write<'_>,
    ) -> Result<(), Error> {
        let outcome = |written| match written {
            Ok(count) => Ok(Ok(count)),
            Err(EncryptError::InsufficientSize(size)) => Ok(Err(size.required_size)),
            Err(EncryptError::EncryptExhausted) => Err(Error::EncryptError),
        };
        match write {
            Write::Nothing => Ok(()),
            Write::Data(data) => self.append(sealed_bytes_max(data.len()), |space| {
                outcome(traffic.encrypt(data, space))
            }),
            Write::Close => self.append(sealed_bytes_max(2), |space| {
                outcome(traffic.queue_close_notify(space))
            }),
        }
    }

    /// `fill` says how many bytes it has written, or else how many it needs.
    fn append(
        &mut self,
        mut bytes: usize,
        mut fill: impl FnMut(&mut [u8]) -> Result<Result<usize, usize>, Error>,
    ) -> Result<(), Error> {
        let start = self.outgoing.len();
        loop {
            // Unlike `resize`, a copy is fast in unoptimised builds too.
            static ZEROS: [u8; RECORD_BYTES_MAX] = [0; RECORD_BYTES_MAX];
            self.outgoing
                .extend_from_slice(&ZEROS[..bytes.min(ZEROS.len())]);
            self.outgoing.resize(start + bytes, 0);
            let filled = fill(&mut self.outgoing[start..]);
            let written = filled.as_ref().map_or(0, |filled| filled.unwrap_or(0));
            self.outgoing.truncate(start + written);
            match filled? {
                Ok(_) => return Ok(()),
                Err(needed) => bytes = needed,
            }
        }
    }
}

/// The length of the first record, if all of it is there.
///
/// # Errors
/// The bytes are no record. One byte may be enough to tell.
pub(crate) fn record_bytes(raw: &[u8]) -> Result<Option<usize>, Error> {
    match *raw {
        [0..=19 | 24..=255, ..] | [_, 0..=2 | 4..=255, ..] => {
            Err(InvalidMessage::InvalidContentType.into())
        }
        [_, _, _, high, low, ..] => {
            match HEADER_BYTES + usize::from(u16::from_be_bytes([high, low])) {
                bytes if bytes > RECORD_BYTES_MAX => Err(InvalidMessage::MessageTooLarge.into()),
                bytes => Ok((bytes <= raw.len()).then_some(bytes)),
            }
        }
        _ => Ok(None),
    }
}

/// As tokio-rustls wraps it, so that `corelog_tls::explain` reads both.
pub(crate) fn invalid(why: Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

pub(crate) fn room(buffer: &BytesMut) -> usize {
    buffer.capacity() - buffer.len()
}

/// Moves what is unread to the start of a buffer of this capacity, which exceeds it.
pub(crate) fn renew(raw: &mut BytesMut, capacity: usize) {
    let mut renewed = BytesMut::with_capacity(capacity);
    renewed.extend_from_slice(raw);
    *raw = renewed;
}

fn sealed_bytes_max(plain_bytes: usize) -> usize {
    plain_bytes + plain_bytes.div_ceil(PLAIN_RECORD_BYTES_MAX) * OVERHEAD_BYTES
}
