//! A TCP connection with one deadline for all operations, or a new one after each piece of an answer.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use rustls::Error;

use super::{TlsError, rustls_error};

/// Every call fails with [`ErrorKind::TimedOut`] once the deadline has passed.
pub(crate) struct Wire {
    at: SocketAddr,
    stream: TcpStream,
    within: Duration,
    deadline: Instant,
    is_long: bool,
}

impl Wire {
    /// Connects. `within` limits this call and everything after it, and is at most a day.
    pub(crate) fn open(at: SocketAddr, within: Duration) -> Result<Self, TlsError> {
        let within = within.min(Duration::from_secs(24 * 3600));
        let deadline = Instant::now() + within;
        // `connect_timeout` refuses zero.
        let stream = crate::host::listener::connect(at, within.max(Duration::from_millis(1)));
        let stream = stream.map_err(|source| match source.kind() {
            ErrorKind::ConnectionRefused => TlsError::Refused { at },
            ErrorKind::TimedOut | ErrorKind::WouldBlock => TlsError::TimedOut { at, within },
            _ => TlsError::Unreachable { at, source },
        })?;
        // Sends small requests at once. The connection also works without this option, so an error does not matter.
        stream.set_nodelay(true).unwrap_or_default();
        Ok(Self {
            at,
            stream,
            within,
            deadline,
            is_long: false,
        })
    }

    /// From now on, only a pause counts, not how long the whole answer takes.
    pub(crate) fn expect_long_answer(&mut self) {
        self.is_long = true;
    }

    /// Explains why a handshake over this connection failed.
    pub(crate) fn explain(&self, error: io::Error) -> TlsError {
        let at = self.at;
        match rustls_error(&error) {
            Some(Error::InvalidMessage(_)) => TlsError::NotTls { at },
            Some(error) => TlsError::Handshake {
                at,
                why: error.to_string(),
            },
            None => match error.kind() {
                ErrorKind::TimedOut => TlsError::TimedOut {
                    at,
                    within: self.within,
                },
                ErrorKind::UnexpectedEof
                | ErrorKind::ConnectionReset
                | ErrorKind::ConnectionAborted
                | ErrorKind::BrokenPipe => TlsError::Handshake {
                    at,
                    why: "the server closed the connection".to_owned(),
                },
                _ => TlsError::Unreachable { at, source: error },
            },
        }
    }

    fn time_left(&self) -> io::Result<Option<Duration>> {
        match self.deadline.saturating_duration_since(Instant::now()) {
            Duration::ZERO => Err(ErrorKind::TimedOut.into()),
            left => Ok(Some(left)),
        }
    }
}

impl Read for Wire {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            self.stream.set_read_timeout(self.time_left()?)?;
            match self.stream.read(buffer) {
                Err(error) if should_retry(&error) => {},
                Ok(length) if self.is_long && length > 0 => {
                    self.deadline = Instant::now() + self.within;
                    return Ok(length);
                },
                other => return other,
            }
        }
    }
}

impl Write for Wire {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            self.stream.set_write_timeout(self.time_left()?)?;
            match self.stream.write(bytes) {
                Err(error) if should_retry(&error) => {},
                other => return other,
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// Retry after a signal, or if the socket's timeout ended slightly before the deadline.
fn should_retry(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::Interrupted | ErrorKind::WouldBlock | ErrorKind::TimedOut
    )
}
