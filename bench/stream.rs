//! A TCP stream, plain or with TLS, that works with and without blocking.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::TcpStream;
use std::ops::Range;

use corelog_tls::rustls::ClientConnection;

/// So much is encrypted at a time, and so much is taken from the kernel at a time.
const STEP_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub(crate) struct Stream {
    tcp: TcpStream,
    tls: Option<Box<Tls>>,
}

#[derive(Debug)]
struct Tls {
    session: ClientConnection,
    /// rustls would ask the kernel for 4 KiB at a time.
    received: Vec<u8>,
    /// What of `received` rustls has not taken.
    unread: Range<usize>,
    /// What rustls has decrypted, and the caller has not taken.
    plain_bytes: usize,
}

impl Stream {
    pub(crate) fn plain(tcp: TcpStream) -> Self {
        Self { tcp, tls: None }
    }

    /// Shakes hands. `tcp` must block.
    pub(crate) fn secure(mut tcp: TcpStream, mut session: ClientConnection) -> io::Result<Self> {
        while session.is_handshaking() {
            session.complete_io(&mut tcp)?;
        }
        session.set_buffer_limit(Some(STEP_BYTES));
        let tls = Some(Box::new(Tls {
            session,
            received: vec![0; STEP_BYTES],
            unread: 0..0,
            plain_bytes: 0,
        }));
        Ok(Self { tcp, tls })
    }

    pub(crate) fn tcp(&self) -> &TcpStream {
        &self.tcp
    }

    /// Whether bytes wait here that epoll knows nothing of.
    pub(crate) fn has_unread(&self) -> bool {
        let has = |tls: &Tls| tls.plain_bytes > 0 || !tls.unread.is_empty();
        self.tls.as_deref().is_some_and(has)
    }
}

impl Read for Stream {
    /// Asks the kernel only if nothing is unread. `WouldBlock` also if only part of a record has come.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let has_unread = self.has_unread();
        let Some(tls) = &mut self.tls else {
            return self.tcp.read(buffer);
        };
        if !has_unread {
            tls.unread = 0..self.tcp.read(&mut tls.received)?;
            if tls.unread.is_empty() {
                return Ok(0);
            }
        }
        while tls.plain_bytes == 0 && !tls.unread.is_empty() {
            match tls
                .session
                .read_tls(&mut &tls.received[tls.unread.clone()])?
            {
                // The peer has said that it closes.
                0 => return Ok(0),
                count => tls.unread.start += count,
            }
            let state = tls.session.process_new_packets();
            let state = state.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
            tls.plain_bytes = state.plaintext_bytes_to_read();
        }
        let count = tls.session.reader().read(buffer)?;
        tls.plain_bytes = tls.plain_bytes.saturating_sub(count);
        Ok(count)
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    /// With TLS, the bytes reach the kernel with the next write or flush.
    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush()?;
        match &mut self.tls {
            Some(tls) => tls.session.writer().write_vectored(parts),
            None => self.tcp.write_vectored(parts),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.session.wants_write()) {
            tls.session.write_tls(&mut self.tcp)?;
        }
        Ok(())
    }
}
