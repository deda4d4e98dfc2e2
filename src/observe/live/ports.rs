//! Reads the certificate that each port serves, from all ports in parallel.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use crate::host::fs::rights::FIRST_USER;
use crate::host::listener;
use crate::host::parallel;
use crate::host::tls::{self, TlsError};
use crate::node::inventory::Inventory;
use crate::node::live_state::{Port, Served};
use crate::node::location::Observed;
use crate::node::profile::{Consumer, Profile, RestartKind, Serves, source};
use crate::observe::clients::Access;
use crate::observe::live::processes;
use crate::pki::cert::Cert;
use crate::pki::san::San;

/// The TLS handshake timeout on this node.
pub(super) const LOCAL: Duration = Duration::from_secs(3);

pub(super) fn look(profile: &Profile, inventory: &Inventory, timeout: Duration) -> Vec<Port> {
    let consumers = profile.consumer.iter();
    let known = consumers.flat_map(|consumer| of(consumer, profile, inventory));
    let ports: Vec<(Port, IpAddr)> = known.collect();
    parallel::all(&ports, |(port, host)| {
        let mut served = served(port.at, port.name.as_deref(), timeout);
        if served == Observed::Absent && is_held(*host, port.at.port()) {
            let why = "is held by a program that does not listen here";
            served = Observed::Unknown(why.to_owned());
        }
        Port {
            served,
            ..port.clone()
        }
    })
}

/// Whether a component that listens at this address would find its port taken. Go listens on `[::]` for `0.0.0.0`, too.
pub(super) fn is_held(host: IpAddr, port: u16) -> bool {
    let all = [Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::UNSPECIFIED.into()];
    let hosts = if host.is_unspecified() {
        &all[..]
    } else {
        &[host]
    };
    hosts
        .iter()
        .any(|host| listener::is_held(SocketAddr::new(*host, port)))
}

/// Reads the certificate that a port serves, to clients that ask for `name` if there is one.
pub(crate) fn served(at: SocketAddr, name: Option<&str>, within: Duration) -> Observed<Served> {
    match tls::served(at, name, within) {
        Ok(chain) => match chain.first().map(|leaf| Cert::from_der(leaf)) {
            Some(Ok(leaf)) => Observed::Present(Served {
                sha256: leaf.sha256(),
                subject: leaf.subject.to_string(),
                not_after: leaf.not_after,
            }),
            Some(Err(error)) => Observed::Unknown(error.to_string()),
            None => Observed::Unknown("serves no certificate".to_owned()),
        },
        Err(TlsError::Refused { .. }) => Observed::Absent,
        Err(error) => Observed::Unknown(crate::observe::clients::with_causes(&error)),
    }
}

/// Whether the server that has just answered at a port is the component. Where no certificate tells, its user does.
pub(crate) fn is_own(access: &Access, consumer: &Consumer, at: SocketAddr) -> bool {
    matches!(consumer.restart, RestartKind::Command(_))
        || is_opened_by(at, || {
            listener::user_of(processes::pid_of(access, consumer)?)
        })
}

/// Whether the system, or this user, listens at an address.
fn is_opened_by(at: SocketAddr, user: impl FnOnce() -> Option<u32>) -> bool {
    let asked = Instant::now();
    match listener::opened_by(at) {
        Some(uid) => uid < FIRST_USER || user() == Some(uid),
        // The server no longer listens, unless the table of sockets was not read in time.
        None => asked.elapsed() >= listener::SEARCH && listener::is_held(at),
    }
}

/// The ports of a component, each with the address at which it listens.
pub(super) fn of(
    consumer: &Consumer,
    profile: &Profile,
    inventory: &Inventory,
) -> impl Iterator<Item = (Port, IpAddr)> {
    let ports = consumer.serves.iter();
    ports.filter_map(move |port| address(consumer, port, profile, inventory))
}

/// A port of a component, and the address at which it listens.
fn address(
    consumer: &Consumer,
    serves: &Serves,
    profile: &Profile,
    inventory: &Inventory,
) -> Option<(Port, IpAddr)> {
    let host = source::first(&serves.host, profile, &inventory.facts)?;
    let port = source::first(&serves.port, profile, &inventory.facts)?;
    let own = host.value.trim_matches(['[', ']']).parse().ok()?;
    let host = match own {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        // A process that listens on `[::]` takes IPv4 connections, too, unless `net.ipv6.bindv6only` is set.
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_loopback() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    let port = port.value.parse().ok().filter(|port| *port != 0)?;
    // If this node lacks the credential, the port may speak plain HTTP.
    if serves
        .credential
        .as_deref()
        .is_some_and(|id| inventory.credential(id).is_none())
    {
        return None;
    }
    let name = match (serves.by_name, serves.credential.as_deref()) {
        (true, Some(id)) => Some(first_name(inventory, id)?),
        _ => None,
    };
    let port = Port {
        name,
        consumer: consumer.id.clone(),
        credential: serves.credential.clone(),
        at: SocketAddr::new(host, port),
        served: Observed::Absent,
    };
    Some((port, own))
}

/// The first DNS name of a certificate that a client can ask for.
fn first_name(inventory: &Inventory, id: &str) -> Option<String> {
    let mut names = inventory.credential(id)?.cert()?.sans.iter();
    names.find_map(|san| match san {
        San::Dns(name) if !name.starts_with('*') => Some(name.clone()),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::os::unix::process::CommandExt as _;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_users_server_does_not_pass_for_a_component() {
        let script = "import socket; s = socket.create_server(('127.0.0.1', 0)); print(s.getsockname()[1], flush=True); input()";
        let mut command = Command::new("/usr/bin/python3");
        command
            .args(["-c", script])
            .uid(FIRST_USER)
            .current_dir("/");
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut server = piped.spawn().unwrap();
        let port = BufReader::new(server.stdout.take().unwrap()).lines().next();
        let at = SocketAddr::from(([127, 0, 0, 1], port.unwrap().unwrap().parse().unwrap()));
        assert!(!is_opened_by(at, || listener::user_of(std::process::id())));
        assert!(!is_opened_by(at, || None));
        assert!(is_opened_by(at, || listener::user_of(server.id())));
        server.kill().unwrap();
        server.wait().unwrap();
        assert!(!is_opened_by(at, || Some(FIRST_USER)));
    }
}
