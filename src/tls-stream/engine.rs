//! Drives the unbuffered interface of rustls for one connection. No I/O happens here.
//!
//! rustls gets one complete record at a time. While a handshake message spans records, rustls
//! remembers positions in its input. It must then see the same input in every call, even in one
//! that only encrypts. The socket's buffer can't be that input, because the kernel owns it during a
//! receive. So such records are copied to `partial_handshake`.

use std::collections::VecDeque;
use std::io;

use bytes::{Buf, Bytes, BytesMut};
use rustls::client::UnbufferedClientConnection;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncryptError, UnbufferedStatus, WriteTraffic,
};
use rustls::{CommonState, Error, InvalidMessage};

/// The size of a TLS record's header: content type, version and length.
const HEADER_BYTES: usize = 5;
/// The most plaintext that one TLS record carries.
const PLAIN_RECORD_BYTES_MAX: usize = 16 << 10;
/// The largest encrypted TLS record, including its header. RFC 5246, section 6.2.3, allows
/// encryption to add 2,048 bytes.
pub(crate) const RECORD_BYTES_MAX: usize = HEADER_BYTES + PLAIN_RECORD_BYTES_MAX + 2048;
/// The most bytes that the enabled ciphers add to a record: the header, an 8-byte nonce and a
/// 16-byte tag.
const RECORD_OVERHEAD_BYTES_MAX: usize = HEADER_BYTES + 8 + 16;
/// A client's limit on buffered records of an incomplete handshake message. It is twice the largest
/// message that rustls accepts.
const CLIENT_PARTIAL_HANDSHAKE_BYTES_MAX: usize = 128 << 10;
/// The same limit of a server, which has many untrusted peers. It admits a message of two full
/// records. That is 32 KiB, as in Java, and also bounds the certificates that a connection keeps.
const SERVER_PARTIAL_HANDSHAKE_BYTES_MAX: usize = RECORD_BYTES_MAX;
/// The most plaintext that is encrypted for one send. This much stays in the CPU's cache until the
/// kernel has copied it.
const SEND_CHUNK_BYTES_MAX: usize = 8 * PLAIN_RECORD_BYTES_MAX;
/// The plaintext size of a TLS alert: its level and its description.
const ALERT_BYTES: usize = 2;

/// The client's or the server's end of an unbuffered rustls connection.
pub(crate) enum RustlsConnection {
    Client(UnbufferedClientConnection),
    Server(UnbufferedServerConnection),
}

/// Runs the handshake of one TLS connection, and encrypts and decrypts its records, without I/O.
pub(crate) struct TlsEngine {
    connection: RustlsConnection,
    /// The received records of a handshake message that is still incomplete.
    partial_handshake: Vec<u8>,
    buffers: EngineOutput,
    /// The first error of the connection. rustls must get no more input after it.
    failure: Option<Error>,
}

/// The output of rustls that the stream has not consumed yet.
#[derive(Default)]
struct EngineOutput {
    /// Decrypted bytes that did not fit into the caller's buffer. At most one record.
    unread_plaintext: BytesMut,
    /// The encoded TLS records for the next send.
    outgoing: Vec<u8>,
    /// Whether the peer has sent `close_notify`.
    is_peer_closed: bool,
}

/// The output to encrypt once rustls has processed its input.
#[derive(Clone, Copy)]
enum PendingWrite<'a> {
    Nothing,
    /// Application data in plaintext.
    Data(&'a [u8]),
    CloseNotify,
}

impl TlsEngine {
    pub(crate) fn new(connection: RustlsConnection) -> Box<Self> {
        Box::new(Self {
            connection,
            partial_handshake: Vec::new(),
            buffers: EngineOutput::default(),
            failure: None,
        })
    }

    /// Returns the rustls state that clients and servers have in common.
    pub(crate) fn state(&self) -> &CommonState {
        match &self.connection {
            RustlsConnection::Client(connection) => connection,
            RustlsConnection::Server(connection) => connection,
        }
    }

    /// Returns whether the peer has sent `close_notify`.
    pub(crate) fn is_peer_closed(&self) -> bool {
        self.buffers.is_peer_closed
    }

    /// Checks that the connection has not failed.
    ///
    /// # Errors
    /// `InvalidData` with the connection's first error.
    pub(crate) fn check_failure(&self) -> io::Result<()> {
        self.failure.clone().map_or(Ok(()), |error| Err(to_io_error(error)))
    }

    /// Removes and returns the TLS records that are ready to be sent.
    pub(crate) fn take_outgoing(&mut self) -> Bytes {
        std::mem::take(&mut self.buffers.outgoing).into()
    }

    /// Processes the complete records in `incoming`, and stops when the handshake ends. After a
    /// failure, rustls's alert is among the outgoing records.
    pub(crate) fn advance_handshake(&mut self, incoming: &mut BytesMut) {
        let mut no_plaintext = BytesMut::new();
        // Run once without input, so that a client emits its ClientHello.
        self.process(None, &mut no_plaintext, PendingWrite::Nothing);
        while self.state().is_handshaking() && self.process_next_record(incoming, &mut no_plaintext)
        {
        }
    }

    /// Decrypts records from `incoming`, and appends to `plaintext` up to its capacity. The excess
    /// is kept for the next call.
    pub(crate) fn decrypt(&mut self, incoming: &mut BytesMut, plaintext: &mut BytesMut) {
        let unread = &mut self.buffers.unread_plaintext;
        if !unread.is_empty() {
            let count = unread.len().min(spare_capacity(plaintext));
            plaintext.extend_from_slice(&unread[..count]);
            unread.advance(count);
        }
        while spare_capacity(plaintext) > 0 && self.process_next_record(incoming, plaintext) {}
    }

    /// Removes up to [`SEND_CHUNK_BYTES_MAX`] from the front of `parts`, and encrypts it into
    /// outgoing records. Small parts are coalesced into full records. No part may be empty.
    pub(crate) fn encrypt_chunk(&mut self, parts: &mut VecDeque<Bytes>) {
        let mut remaining_bytes = 0;
        for part in parts.iter() {
            remaining_bytes = SEND_CHUNK_BYTES_MAX.min(remaining_bytes + part.len());
            if remaining_bytes == SEND_CHUNK_BYTES_MAX {
                break;
            }
        }
        self.buffers.outgoing.reserve(encrypted_bytes_max(remaining_bytes));

        let mut coalesced = Vec::new();
        let mut no_plaintext = BytesMut::new();
        while let Some(part) = parts.front_mut().filter(|_| remaining_bytes > 0) {
            let record_bytes = (coalesced.len() + remaining_bytes).min(PLAIN_RECORD_BYTES_MAX);
            let count = part.len().min(record_bytes - coalesced.len());

            // A part that fills the record by itself needs no copy.
            if count == record_bytes {
                self.process(None, &mut no_plaintext, PendingWrite::Data(&part[..count]));
            } else {
                coalesced.reserve_exact(record_bytes - coalesced.len());
                coalesced.extend_from_slice(&part[..count]);
            }
            if coalesced.len() == record_bytes {
                self.process(None, &mut no_plaintext, PendingWrite::Data(&coalesced));
                coalesced.clear();
            }

            remaining_bytes -= count;
            part.advance(count);
            if part.is_empty() {
                parts.pop_front();
            }
        }
    }

    /// Appends a `close_notify` alert to the outgoing records.
    pub(crate) fn queue_close_notify(&mut self) {
        self.process(None, &mut BytesMut::new(), PendingWrite::CloseNotify);
    }

    /// Removes the first record from `incoming`, and passes it to rustls. Returns false if there is
    /// no complete record, or the connection has failed or closed.
    fn process_next_record(&mut self, incoming: &mut BytesMut, plaintext: &mut BytesMut) -> bool {
        if self.failure.is_some() || self.buffers.is_peer_closed {
            return false;
        }

        match complete_record_bytes(incoming) {
            Ok(Some(bytes)) => {
                self.process(Some(&mut incoming[..bytes]), plaintext, PendingWrite::Nothing);
                incoming.advance(bytes);
                return true;
            }
            Ok(None) => {}
            Err(error) => self.failure = Some(error),
        }
        false
    }

    /// Passes `record` to rustls after any buffered handshake records, and then performs `write`.
    /// An error is stored as the connection's failure.
    fn process(
        &mut self,
        record: Option<&mut [u8]>,
        plaintext: &mut BytesMut,
        write: PendingWrite<'_>,
    ) {
        if self.failure.is_some() {
            return;
        }

        let mut buffered = std::mem::take(&mut self.partial_handshake);
        let result = match record {
            // Usually nothing is buffered, and the record is processed in place.
            Some(record) if buffered.is_empty() => {
                let consumed = self.drive(record, plaintext, write);
                consumed.map(|consumed| buffered.extend_from_slice(&record[consumed..]))
            }
            _ => {
                buffered.extend_from_slice(record.unwrap_or_default());
                let consumed = self.drive(&mut buffered, plaintext, write);
                consumed.map(|consumed| drop(buffered.drain(..consumed)))
            }
        };
        self.failure = result.err();

        let buffered_bytes_max = match self.connection {
            RustlsConnection::Client(_) => CLIENT_PARTIAL_HANDSHAKE_BYTES_MAX,
            RustlsConnection::Server(_) => SERVER_PARTIAL_HANDSHAKE_BYTES_MAX,
        };
        if buffered.len() > buffered_bytes_max {
            self.failure = Some(InvalidMessage::HandshakePayloadTooLarge.into());
        } else if !buffered.is_empty() {
            self.partial_handshake = buffered;
        }
    }

    /// Steps rustls until it needs more input. Returns how many bytes of `input` it has consumed.
    fn drive(
        &mut self,
        input: &mut [u8],
        plaintext: &mut BytesMut,
        write: PendingWrite<'_>,
    ) -> Result<usize, Error> {
        let mut consumed = 0;
        loop {
            match self.step(&mut input[consumed..], plaintext, write) {
                Ok((count, StepOutcome::Continue)) => consumed += count,
                Ok((count, StepOutcome::Idle)) => return Ok(consumed + count),
                Err(error) => {
                    // Collect the alert. rustls emits its queued records before it reads any input.
                    while self.state().wants_write()
                        && self.step(&mut [], plaintext, PendingWrite::Nothing).is_ok()
                    {
                    }
                    return Err(error);
                }
            }
        }
    }

    /// Advances rustls by one state. Returns the number of consumed input bytes, and whether
    /// another step is needed.
    fn step(
        &mut self,
        input: &mut [u8],
        plaintext: &mut BytesMut,
        write: PendingWrite<'_>,
    ) -> Result<(usize, StepOutcome), Error> {
        match &mut self.connection {
            RustlsConnection::Client(connection) => {
                self.buffers.handle_status(connection.process_tls_records(input), plaintext, write)
            }
            RustlsConnection::Server(connection) => {
                self.buffers.handle_status(connection.process_tls_records(input), plaintext, write)
            }
        }
    }
}

/// Whether rustls has more work after a step.
enum StepOutcome {
    /// rustls needs another step.
    Continue,
    /// rustls waits for input, and the pending write is done.
    Idle,
}

impl EngineOutput {
    /// Performs the action that rustls requests in `status`. Returns the number of consumed input
    /// bytes, and whether another step is needed.
    fn handle_status<Data>(
        &mut self,
        status: UnbufferedStatus<'_, '_, Data>,
        plaintext: &mut BytesMut,
        write: PendingWrite<'_>,
    ) -> Result<(usize, StepOutcome), Error> {
        let mut consumed = status.discard;
        match status.state? {
            ConnectionState::ReadTraffic(mut traffic) => {
                while let Some(record) = traffic.next_record() {
                    let record = record?;
                    let (fitting, excess) = record
                        .payload
                        .split_at(record.payload.len().min(spare_capacity(plaintext)));
                    plaintext.extend_from_slice(fitting);
                    self.unread_plaintext.extend_from_slice(excess);
                    consumed += record.discard;
                }
            }
            ConnectionState::EncodeTlsData(mut data) => {
                self.append_outgoing(0, |space| match data.encode(space) {
                    Ok(count) => Ok(Ok(count)),
                    Err(EncodeError::InsufficientSize(size)) => Ok(Err(size.required_size)),
                    Err(error) => Err(Error::General(error.to_string())),
                })?
            }
            // The records count as sent, because `outgoing` keeps them ahead of everything that is
            // encrypted later.
            ConnectionState::TransmitTlsData(data) => data.done(),
            ConnectionState::PeerClosed => self.is_peer_closed = true,
            ConnectionState::WriteTraffic(traffic) => {
                self.encrypt_write(traffic, write)?;
                return Ok((consumed, StepOutcome::Idle));
            }
            _ if matches!(write, PendingWrite::Data(_)) => return Err(Error::EncryptError),
            _ => return Ok((consumed, StepOutcome::Idle)),
        }

        Ok((consumed, StepOutcome::Continue))
    }

    /// Encrypts application data or `close_notify` into the outgoing records.
    fn encrypt_write<Data>(
        &mut self,
        mut traffic: WriteTraffic<'_, Data>,
        write: PendingWrite<'_>,
    ) -> Result<(), Error> {
        let outcome = |written| match written {
            Ok(count) => Ok(Ok(count)),
            Err(EncryptError::InsufficientSize(size)) => Ok(Err(size.required_size)),
            Err(EncryptError::EncryptExhausted) => Err(Error::EncryptError),
        };

        match write {
            PendingWrite::Nothing => Ok(()),
            PendingWrite::Data(data) => self
                .append_outgoing(encrypted_bytes_max(data.len()), |space| {
                    outcome(traffic.encrypt(data, space))
                }),
            PendingWrite::CloseNotify => self
                .append_outgoing(encrypted_bytes_max(ALERT_BYTES), |space| {
                    outcome(traffic.queue_close_notify(space))
                }),
        }
    }

    /// Lets `fill` write into `space_bytes` of new space at the end of the outgoing records.
    ///
    /// `fill` returns `Ok(Ok(written))`, or `Ok(Err(needed))` to be called again with that much
    /// space.
    fn append_outgoing(
        &mut self,
        mut space_bytes: usize,
        mut fill: impl FnMut(&mut [u8]) -> Result<Result<usize, usize>, Error>,
    ) -> Result<(), Error> {
        let start = self.outgoing.len();
        loop {
            // Unlike `resize`, a copy is fast in unoptimised builds too.
            static ZEROS: [u8; RECORD_BYTES_MAX] = [0; RECORD_BYTES_MAX];
            self.outgoing.extend_from_slice(&ZEROS[..space_bytes.min(ZEROS.len())]);
            self.outgoing.resize(start + space_bytes, 0);

            let filled = fill(&mut self.outgoing[start..]);
            let written = filled.as_ref().map_or(0, |filled| filled.unwrap_or(0));
            self.outgoing.truncate(start + written);

            match filled? {
                Ok(_) => return Ok(()),
                Err(needed) => space_bytes = needed,
            }
        }
    }
}

/// Returns the length of the first TLS record including its header, or `None` if the record is
/// incomplete.
///
/// # Errors
/// If the bytes are not a TLS record, which the first byte may already show, or the record is too
/// large.
pub(crate) fn complete_record_bytes(incoming: &[u8]) -> Result<Option<usize>, Error> {
    match *incoming {
        // A record starts with a content type from 20 to 23, followed by the major version 3.
        [0..=19 | 24..=255, ..] | [_, 0..=2 | 4..=255, ..] => {
            Err(InvalidMessage::InvalidContentType.into())
        }
        [_, _, _, high, low, ..] => {
            match HEADER_BYTES + usize::from(u16::from_be_bytes([high, low])) {
                bytes if bytes > RECORD_BYTES_MAX => Err(InvalidMessage::MessageTooLarge.into()),
                bytes => Ok((bytes <= incoming.len()).then_some(bytes)),
            }
        }
        _ => Ok(None),
    }
}

/// Wraps a rustls error as tokio-rustls does, so that `corelog_tls` can explain the errors of both.
pub(crate) fn to_io_error(error: Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

pub(crate) fn spare_capacity(buffer: &BytesMut) -> usize {
    buffer.capacity() - buffer.len()
}

/// Moves the contents of `incoming` to the start of a new buffer. `capacity` must exceed their
/// length.
pub(crate) fn reallocate(incoming: &mut BytesMut, capacity: usize) {
    let mut new_buffer = BytesMut::with_capacity(capacity);
    new_buffer.extend_from_slice(incoming);
    *incoming = new_buffer;
}

/// Returns an upper bound for the size of the TLS records that carry `plain_bytes` of plaintext.
fn encrypted_bytes_max(plain_bytes: usize) -> usize {
    plain_bytes + plain_bytes.div_ceil(PLAIN_RECORD_BYTES_MAX) * RECORD_OVERHEAD_BYTES_MAX
}
