//! Finds who uses a TCP port of this host (`proc(5)`).

use std::fs;
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket, socket_with, sockopt};

use crate::host::fs::rights::FIRST_USER;
use crate::pki::name::printable;

/// The state LISTEN in `/proc/net/tcp`.
const LISTEN: &str = "0A";

/// How long to read a table of sockets, and to search for the process: any user can have thousands, each with as many open files.
pub const SEARCH: Duration = Duration::from_secs(1);

/// The ports that `bindresvport(3)` gives to clients.
const RESERVED: std::ops::Range<u16> = 600..1024;

/// Who listens on a port.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Listener {
    /// The user who opened the port. The program may have more rights than that user.
    pub uid: u32,
    /// The id and the name of the process, at most 15 characters; `None` if it was not found in time.
    pub process: Option<(u32, String)>,
}

/// The user whose program answers at this address; `None` if nobody listens there.
pub fn opened_by(at: SocketAddr) -> Option<u32> {
    let tables = tables();
    let mut lines = tables.iter().flat_map(|table| listening(table, at.port()));
    lines.find_map(|(ip, _, uid)| answers(ip, at).then_some(uid))
}

/// Whether a socket that listens at `ip` gets the connections to an address with its port.
fn answers(ip: IpAddr, at: SocketAddr) -> bool {
    let ip = ip.to_canonical();
    ip == at.ip() || ip.is_unspecified() && (ip.is_ipv6() || at.is_ipv4())
}

/// Asks a program that listens at an address. Also returns the user who opened it; `None` if another program may have answered, because
/// nobody listened there before or afterwards.
pub fn ask<T>(at: SocketAddr, question: impl FnOnce() -> T) -> (Option<u32>, T) {
    let before = opened_by(at);
    let answer = question();
    let both = before.zip(opened_by(at));
    (both.map(|(before, after)| before.max(after)), answer)
}

/// Whether another socket keeps a component from listening at this address. That socket need not listen itself, and may have another
/// address of this host.
pub fn is_held(at: SocketAddr) -> bool {
    let family = if at.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    // This does not listen, and like a component's socket it has the option, so a component that starts now is not disturbed.
    let bound = socket(family, SocketType::STREAM, None).and_then(|socket| {
        sockopt::set_socket_reuseaddr(&socket, true)?;
        bind(&socket, &at)
    });
    bound == Err(Errno::ADDRINUSE)
}

/// Connects, if need be from a port that only root can have. A user who holds all others for a moment could make a server seem dead.
pub fn connect(at: SocketAddr, within: Duration) -> io::Result<TcpStream> {
    let exhausted = match TcpStream::connect_timeout(&at, within) {
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => error,
        other => return other,
    };
    let (family, any) = match at {
        SocketAddr::V4(_) => (AddressFamily::INET, Ipv4Addr::UNSPECIFIED.into()),
        SocketAddr::V6(_) => (AddressFamily::INET6, Ipv6Addr::UNSPECIFIED.into()),
    };
    let socket = socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    if !RESERVED
        .into_iter()
        .any(|port| bind(&socket, &SocketAddr::new(any, port)).is_ok())
    {
        return Err(exhausted);
    }
    // Linux applies this to `connect`, too.
    sockopt::set_socket_timeout(&socket, sockopt::Timeout::Send, Some(within))?;
    match rustix::net::connect(&socket, &at) {
        Ok(()) => Ok(socket.into()),
        Err(Errno::INPROGRESS) => Err(ErrorKind::TimedOut.into()),
        Err(error) => Err(error.into()),
    }
}

/// Whether this is a Unix socket on which no process listens any more.
pub fn is_stale(socket: &Path) -> bool {
    UnixStream::connect(socket).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

/// Whether a program can still connect to another one on this machine: a user could hold all local ports.
pub fn has_free_ports() -> bool {
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let bound = socket(AddressFamily::INET, SocketType::STREAM, None)
        .and_then(|socket| bind(&socket, &any));
    // Ports that are held at another address can still be bound, but not used for a connection. Nothing listens on port 0.
    let connected = TcpStream::connect_timeout(&any, Duration::from_millis(100));
    bound != Err(Errno::ADDRINUSE)
        && !connected.is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

/// Who listens at this address, or, unless a socket holds it without listening, at another one with its port; `None` if nobody does. A user
/// comes before a service, such as a load balancer.
pub fn on_port(at: SocketAddr) -> Option<Listener> {
    let tables = tables();
    let all = tables.iter().flat_map(|table| listening(table, at.port()));
    // Beside a socket for IPv4, one at `[::]` is for IPv6 only.
    let (ip, socket, uid) = all.max_by_key(|(ip, _, uid)| {
        let is_it = answers(*ip, at);
        (is_it, is_it && *ip != Ipv6Addr::UNSPECIFIED, *uid)
    })?;
    if !answers(ip, at) && !at.ip().is_unspecified() && is_held(at) {
        return None;
    }
    let end = Instant::now() + SEARCH;
    let processes = fs::read_dir("/proc").ok()?.flatten();
    // A user can pass his socket to a service, which is not to blame.
    let may_be_it = |owner: u32| uid < FIRST_USER || owner == uid;
    let mut processes = processes
        .filter(|entry| entry.metadata().is_ok_and(|of| may_be_it(of.uid())))
        .take_while(|_| Instant::now() < end);
    let process = processes.find_map(|entry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        holds(&entry.path(), &socket, end).then(|| {
            let name = fs::read_to_string(entry.path().join("comm")).unwrap_or_default();
            (pid, printable(name.trim()))
        })
    });
    Some(Listener { uid, process })
}

/// The real user of a process.
pub fn user_of(pid: u32) -> Option<u32> {
    let status = fs::read(format!("/proc/{pid}/status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let ids = status.lines().find_map(|line| line.strip_prefix("Uid:"))?;
    ids.split_whitespace().next()?.parse().ok()
}

/// Whether a process has this socket open.
fn holds(process: &Path, socket: &str, end: Instant) -> bool {
    let files = fs::read_dir(process.join("fd")).into_iter().flatten();
    let files = files.flatten().take_while(|_| Instant::now() < end);
    let mut targets = files.filter_map(|file| fs::read_link(file.path()).ok());
    targets.any(|target| target == Path::new(socket))
}

fn tables() -> [String; 2] {
    ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| {
        let table = fs::File::open(path).map(BufReader::new);
        let end = Instant::now() + SEARCH;
        table.map_or_else(|_| String::new(), |table| head(table, end))
    })
}

/// The lines of a table up to the last listening socket, as far as they come in time: the kernel's time grows with the square of
/// the sockets that a user opens.
fn head(table: impl BufRead, end: Instant) -> String {
    let lines = table.lines().map_while(Result::ok).enumerate();
    let lines = lines.take_while(|(index, line)| {
        let listens = line.split_ascii_whitespace().nth(3) == Some(LISTEN);
        (*index == 0 || listens) && Instant::now() < end
    });
    lines.map(|(_, line)| line + "\n").collect()
}

/// The listening sockets of a port: address, link in `/proc/PID/fd`, user.
fn listening(table: &str, port: u16) -> Vec<(IpAddr, String, u32)> {
    let lines = table.lines().skip(1).filter_map(|line| {
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        let (ip, number) = words.get(1)?.split_once(':')?;
        let is_it = u16::from_str_radix(number, 16).ok()? == port && *words.get(3)? == LISTEN;
        let (uid, socket) = (words.get(7)?.parse().ok()?, words.get(9)?);
        is_it.then_some((address(ip)?, format!("socket:[{socket}]"), uid))
    });
    lines.collect()
}

/// Reads an address of one or four words, each in this machine's order of bytes.
fn address(text: &str) -> Option<IpAddr> {
    let word = |at: usize| {
        let word = u32::from_str_radix(text.get(at..at + 8)?, 16).ok()?;
        Some(word.to_ne_bytes())
    };
    if text.len() == 8 {
        return Some(Ipv4Addr::from(word(0)?).into());
    }
    let octets = [word(0)?, word(8)?, word(16)?, word(24)?].concat();
    Some(Ipv6Addr::from(<[u8; 16]>::try_from(octets).ok()?).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::clock;

    /// A process that another test starts has this one's sockets, too, until it runs its own program.
    fn soon(is_so: impl Fn() -> bool) -> bool {
        let end = Instant::now() + Duration::from_secs(20);
        let found = clock::wait_for(end, Duration::from_millis(10), || is_so().then_some(()));
        found.is_some()
    }

    #[test]
    fn finds_this_process_on_its_own_port() {
        let socket = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let at = socket.local_addr().unwrap();
        let found = || on_port(at)?.process;
        assert!(soon(
            || found().is_some_and(|(pid, _)| pid == std::process::id())
        ));
        drop(socket);
        assert!(soon(|| on_port(at).is_none()));
    }

    #[test]
    fn a_socket_for_all_mapped_addresses_answers_for_ipv4() {
        let any = "::ffff:0.0.0.0".parse().unwrap();
        assert!(answers(any, "10.0.0.1:6443".parse().unwrap()));
        assert!(!answers(any, "[::1]:6443".parse().unwrap()));
    }

    #[test]
    fn a_user_is_found_beside_a_service_with_the_same_port() {
        use std::os::unix::process::CommandExt as _;
        use std::process::{Command, Stdio};
        let service = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let port = service.local_addr().unwrap().port();
        let script = format!(
            "import socket; s = socket.socket(socket.AF_INET6); s.bind(('::ffff:127.0.0.2', {port})); s.listen(); input()"
        );
        let mut command = Command::new("/usr/bin/python3");
        command
            .args(["-c", &script])
            .uid(FIRST_USER)
            .current_dir("/");
        let mut user = command.stdin(Stdio::piped()).spawn().unwrap();
        let at = |last| on_port(([127, 0, 0, last], port).into()).map(|found| found.uid);
        let is_found = soon(|| [1, 2, 3].map(at) == [0, FIRST_USER, FIRST_USER].map(Some));
        user.kill().unwrap();
        user.wait().unwrap();
        assert!(is_found);
    }

    #[test]
    fn a_socket_that_does_not_listen_holds_its_port() {
        let local = SocketAddr::from(([127, 0, 0, 1], 0));
        let holder = socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
        bind(&holder, &local).unwrap();
        let port = rustix::net::getsockname(&holder).unwrap();
        let port = SocketAddr::try_from(port).unwrap().port();
        let every = SocketAddr::from(([0, 0, 0, 0], port));
        let other = SocketAddr::from(([127, 0, 0, 2], port));
        assert_eq!((is_held(every), is_held(other)), (true, false));
        assert_eq!(on_port(every), None);
        let balancer = std::net::TcpListener::bind(other).unwrap();
        assert_eq!(on_port(SocketAddr::new(local.ip(), port)), None);
        drop(balancer);
        drop(holder);
        assert!(soon(|| !is_held(every)));
    }

    #[test]
    fn root_connects_while_others_hold_all_local_ports() {
        if std::env::var_os("HAS_ONE_PORT").is_none() {
            let script = r#"ip link set lo up; echo 20000 20000 >/proc/sys/net/ipv4/ip_local_port_range
                HAS_ONE_PORT=1 "$0" root_connects_while_others_hold | grep ' 1 passed'"#;
            let mut again = std::process::Command::new("unshare");
            again
                .args(["--net", "sh", "-ec", script])
                .arg(std::env::current_exe().unwrap());
            return assert!(again.output().unwrap().status.success());
        }
        let server = std::net::TcpListener::bind("127.0.0.1:2379").unwrap();
        let _held = std::net::TcpListener::bind("127.9.9.9:20000").unwrap();
        let (at, within) = (server.local_addr().unwrap(), Duration::from_secs(60));
        assert!(!has_free_ports());
        connect(at, within).unwrap();
        drop(server);
        assert_eq!(
            connect(at, within).unwrap_err().kind(),
            ErrorKind::ConnectionRefused
        );
    }

    /// Any user can listen there.
    #[test]
    fn a_listener_at_another_address_does_not_count() {
        let socket = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let own = socket.local_addr().unwrap();
        let other = SocketAddr::from(([127, 0, 0, 2], own.port()));
        assert_eq!([own, other].map(opened_by), [Some(0), None]);
        assert_eq!(ask(own, || 1), (Some(0), 1));
        // Not by closing it: a process that another test starts has the socket, too.
        let stop = || rustix::net::shutdown(&socket, rustix::net::Shutdown::Read).unwrap();
        assert_eq!(ask(own, stop), (None, ()));
        let every = std::net::TcpListener::bind(("::", 0)).unwrap();
        let port = every.local_addr().unwrap().port();
        assert_eq!(opened_by(SocketAddr::from(([127, 0, 0, 1], port))), Some(0));
    }

    #[test]
    fn a_table_of_sockets_is_read_only_until_the_time_is_over() {
        let table = "0: 0100007F:192B 00000000:0000 0A\n".repeat(100);
        let later = Instant::now() + Duration::from_secs(3600);
        assert_eq!(head(table.as_bytes(), later), table);
        assert_eq!(head(table.as_bytes(), Instant::now()), "");
    }

    #[test]
    fn ignores_connections_to_the_port() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
            0: 0100007F:192B 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 71 1\n\
            1: 0100007F:192B 0100007F:D2F0 01 00000000:00000000 00:00000000 00000000     0        0 72 1\n";
        let local = Ipv4Addr::LOCALHOST.into();
        assert_eq!(
            listening(table, 6443),
            [(local, "socket:[71]".to_owned(), 0)]
        );
    }
}
