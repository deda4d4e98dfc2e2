//! Collects facts from manifests, units, configuration files, kubeconfigs, certificates and the host.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::path::{Path, PathBuf};

use crate::host::fs::StoreError;
use crate::host::systemd;
use crate::node::facts::{Facts, UNANSWERED, UNUSABLE, USER};
use crate::node::inventory::{CredentialState, Placement};
use crate::node::location::Observed;
use crate::node::passwd;
use crate::node::profile::discovered::{MOUNT, WEBHOOK};
use crate::node::profile::secrets::PAUSED;
use crate::node::profile::{Profile, source};
use crate::node::static_pod::{self, Flags, ManifestError, Mounts, Settings};
use crate::node::unit_file::{self, Service};
use crate::observe::clients::with_causes;
use crate::observe::reader::Reader;
use crate::pki::name::Shown as _;

/// The prefix of the facts about the programs of units: `program:UNIT`.
pub(super) const PROGRAM: &str = "program:";

/// The component that is read first, because it says where the manifests of the others are.
pub(super) const KUBELET: &str = "kubelet";

/// Adds the flags of every component but the kubelet, and what else their configuration names.
pub(super) fn from_others(
    reader: &Reader,
    profile: &Profile,
    facts: &mut Facts,
) -> Result<(), StoreError> {
    for id in profile.component.keys().filter(|id| *id != KUBELET) {
        from_component(reader, profile, id, facts)?;
    }
    from_other_pods(reader, profile, facts)?;
    from_webhooks(reader, profile, facts)?;
    for path in source::questions(profile, facts) {
        if reader.exists(Path::new(&path))? {
            facts.add(format!("file:{path}"), path, "the file is there");
        }
    }
    Ok(())
}

/// Adds the flags of a component: first those of its manifest, then of its unit, environment file and configuration file.
pub(super) fn from_component(
    reader: &Reader,
    profile: &Profile,
    id: &str,
    facts: &mut Facts,
) -> Result<(), StoreError> {
    let Some(component) = profile.component.get(id) else {
        return Ok(());
    };
    let none = Mounts::default();
    if let Some(path) = &component.manifest {
        from_file(reader, (id, path), static_pod::pod_settings, &none, facts)?;
    }
    if let Some(unit) = &component.unit {
        from_unit(reader, id, unit, facts)?;
    }
    if let Some(path) = &component.env {
        let read = |text: &[u8]| {
            let mut flags = unit_file::variable_flags(id, text);
            flags.extend(static_pod::env_flags(text));
            Ok(flags.into())
        };
        reader.note_configuration(path, format!("flag:{id}:"));
        from_file(reader, (id, path), read, &none, facts)?;
    }
    // The flags found so far may say where the configuration file is.
    let config = component.config.as_deref();
    let found = config.map_or_else(Vec::new, |config| source::all(config, profile, facts));
    let mut files = additions(reader, id, facts)?;
    files.extend(found.into_iter().next().map(|config| config.value));
    if files.is_empty() {
        return Ok(());
    }
    let mounts = mounts_of(reader, profile, id)?;
    for path in files {
        reader.note_configuration(&path, format!("flag:{id}:"));
        from_file(
            reader,
            (id, &path),
            |text| static_pod::config_flags(text).map(Settings::from),
            &mounts,
            facts,
        )?;
    }
    Ok(())
}

/// The files of the kubelet's `--config-dir`, the one that counts most first: the kubelet merges them in the order of their names.
fn additions(reader: &Reader, id: &str, facts: &Facts) -> Result<Vec<String>, StoreError> {
    let Some(directory) = facts
        .first(&format!("flag:{id}:config-dir"))
        .filter(|_| id == KUBELET)
    else {
        return Ok(Vec::new());
    };
    let directory = Path::new(&directory.value);
    let names = reader.list(directory)?.into_iter().map(|(name, _)| name);
    let mut names: Vec<String> = names
        .filter(|name| name.strip_suffix(".conf").is_some())
        .collect();
    names.sort_by(|a, b| b.cmp(a));
    let paths = names.iter().map(|name| directory.join(name));
    Ok(paths.map(|path| path.display().to_string()).collect())
}

/// Adds the host paths that static pods outside of the profile mount.
fn from_other_pods(
    reader: &Reader,
    profile: &Profile,
    facts: &mut Facts,
) -> Result<(), StoreError> {
    let manifests = profile.component.values();
    let known: Vec<&str> = manifests
        .filter_map(|component| component.manifest.as_deref())
        .collect();
    let Some(directory) = known.first().and_then(|path| Path::new(path).parent()) else {
        return Ok(());
    };
    for (name, _) in reader.list(directory)? {
        let path = directory.join(&name);
        let is_manifest = path
            .extension()
            .is_some_and(|ending| ending == "yaml" || ending == "yml");
        let is_known = known.iter().any(|known| Path::new(known) == path);
        if name.starts_with('.') || !is_manifest || is_known {
            continue;
        }
        let Observed::Present((_, text)) = reader.glance(&path)? else {
            continue;
        };
        if let Ok(Some((pod, mounts))) = static_pod::pod_mounts(&text) {
            for mount in mounts {
                facts.add(format!("{MOUNT}{pod}"), mount, format!("mounted in {name}"));
            }
        }
    }
    Ok(())
}

/// Flags of the API server that name a file which names kubeconfigs for webhooks.
const INDIRECT: [&str; 2] = ["admission-control-config-file", "authorization-config"];

/// Adds the kubeconfigs for webhooks that other configuration files of the API server name.
fn from_webhooks(reader: &Reader, profile: &Profile, facts: &mut Facts) -> Result<(), StoreError> {
    let server = "kube-apiserver";
    let flags = INDIRECT.map(|flag| format!("flag:{server}:{flag}"));
    let told = flags.iter().filter_map(|flag| facts.first(flag));
    let mut files: Vec<PathBuf> = told.map(|fact| PathBuf::from(&fact.value)).collect();
    if files.is_empty() {
        return Ok(());
    }
    let mounts = mounts_of(reader, profile, server)?;
    // A plugin's configuration may be in a file of its own.
    for file in files.clone() {
        let text = reader.glance(&file)?;
        let named = text
            .present()
            .map(|(_, text)| static_pod::texts_of(text, "path"));
        let beside = file.parent().unwrap_or(&file);
        let named = named.into_iter().flatten();
        files.extend(named.map(|name| beside.join(mounts.on_host(&name))));
    }
    for file in files {
        let Observed::Present((_, text)) = reader.glance(&file)? else {
            continue;
        };
        reader.note_configuration(&file, format!("{WEBHOOK}{server}"));
        for kubeconfig in static_pod::texts_of(&text, "kubeConfigFile") {
            let why = format!("kubeConfigFile in {}", file.shown());
            let kubeconfig = mounts.on_host(&kubeconfig);
            facts.add(format!("{WEBHOOK}{server}"), kubeconfig, why);
        }
    }
    Ok(())
}

/// Where a component's files are on the host, if it is a static pod. An unreadable manifest was reported with its flags.
pub(super) fn mounts_of(
    reader: &Reader,
    profile: &Profile,
    id: &str,
) -> Result<Mounts, StoreError> {
    let component = profile.component.get(id);
    let Some(manifest) = component.and_then(|one| one.manifest.as_ref()) else {
        return Ok(Mounts::default());
    };
    let text = reader.glance(Path::new(manifest))?;
    let read = text
        .present()
        .map(|(_, text)| reader.settings(id, manifest, text, static_pod::pod_settings));
    Ok(read.and_then(Result::ok).unwrap_or_default().mounts)
}

/// Adds the flags in a file, which may be that of a container with these mounts.
fn from_file(
    reader: &Reader,
    (id, path): (&str, &str),
    read: impl Fn(&[u8]) -> Result<Settings, ManifestError>,
    mounts: &Mounts,
    facts: &mut Facts,
) -> Result<(), StoreError> {
    let Observed::Present(text) = reader.configuration(Path::new(path))? else {
        return Ok(());
    };
    match reader.settings(id, path, &text, read) {
        Ok(settings) => {
            if let Some(user) = settings.user {
                facts.add(format!("{USER}{id}"), user.to_string(), path);
            }
            // A running component shows whether it has its files.
            if let Some((flag, file)) = settings.unmounted.first().filter(|_| !reader.is_live()) {
                let text = format!(
                    "--{flag} of {id} names {file}, which its pod does not mount from the host"
                );
                facts.add(UNUSABLE, text, path);
            }
            let flags = settings.flags.into_iter();
            let flags = flags.map(|(flag, value)| (flag, mounts.on_host(&value)));
            add(
                facts,
                id,
                flags.collect(),
                &format!("in {}", file_name(path)),
            );
        },
        Err(why) => facts.add("unreadable", format!("{path} {why}"), path),
    }
    Ok(())
}

/// Adds the flags of a unit: from the first unit file found, its drop-ins and environment files. Flags that are in none of
/// them come from the running process.
fn from_unit(reader: &Reader, id: &str, unit: &str, facts: &mut Facts) -> Result<(), StoreError> {
    let file = format!("{unit}.service");
    let mut texts = Vec::new();
    for dir in unit_file::DIRECTORIES {
        match reader.configuration(&Path::new(dir).join(&file))? {
            Observed::Absent => continue,
            Observed::Present(text) => texts.push(text),
            Observed::Unknown(why) => {
                facts.add("unreadable", format!("{dir}/{file} {why}"), file.as_str());
            },
        }
        break;
    }
    // systemd applies drop-ins in the order of their names; of two with the same name, the one in the earlier directory wins.
    let mut over: BTreeMap<String, PathBuf> = BTreeMap::new();
    for dir in unit_file::DIRECTORIES {
        let dir = Path::new(dir).join(format!("{file}.d"));
        for (name, _) in reader.list(&dir)? {
            if name.strip_suffix(".conf").is_some() {
                over.entry(name.clone()).or_insert_with(|| dir.join(name));
            }
        }
    }
    for path in over.values() {
        if let Observed::Present(text) = reader.configuration(path)? {
            texts.push(text);
        }
    }
    let texts: Vec<&[u8]> = texts.iter().map(|text| text.as_slice()).collect();
    let service = Service::read(unit, &texts);
    if let Some(program) = service.program() {
        let why = format!("ExecStart= of {file}");
        facts.add(format!("{PROGRAM}{unit}"), program, why);
    }
    if let Some(user) = user_of(reader, &service)? {
        facts.add(format!("{USER}{id}"), user.to_string(), file.as_str());
    }
    let mut variables = Vec::new();
    for pattern in &service.environment_files {
        let files = if pattern.contains('*') {
            reader.expand(pattern)?
        } else {
            vec![PathBuf::from(pattern)]
        };
        for file in files {
            if let Observed::Present(text) = reader.configuration(&file)? {
                reader.note_configuration(file, format!("flag:{id}:"));
                variables.push(text);
            }
        }
    }
    let variables: Vec<&[u8]> = variables.iter().map(|text| text.as_slice()).collect();
    let hostname = facts.first("fact:hostname");
    let hostname = hostname.map_or_else(String::new, |fact| fact.value.clone());
    let flags = service.flags(&variables, &hostname);
    add(facts, id, flags, &format!("in {file}"));
    if reader.is_live() && !texts.is_empty() && systemd::is_running() {
        let is_new = |flag: &str| facts.first(&format!("flag:{id}:{flag}")).is_none();
        let failure = OnceCell::new();
        let pid = || {
            let shown = systemd::show(unit);
            let shown = shown.map_err(|error| failure.get_or_init(|| with_causes(&error)));
            shown.map_or(0, |unit| unit.pid)
        };
        let flags = running(reader, pid, &service, is_new);
        if let Some(why) = failure.into_inner() {
            facts.add(UNANSWERED, unit, why);
        }
        add(facts, id, flags, &format!("of the running {unit}"));
    }
    Ok(())
}

/// The number of the unit's `User=`.
fn user_of(reader: &Reader, service: &Service) -> Result<Option<u32>, StoreError> {
    let Some(user) = &service.user else {
        return Ok(None);
    };
    let known = reader.glance(Path::new("/etc/passwd"))?;
    let known = known
        .present()
        .and_then(|(_, text)| passwd::uid(text, user));
    Ok(user.parse().ok().or(known))
}

/// The further flags of a unit's main process, if it is root's: an account can overwrite the command lines of its processes.
fn running(
    reader: &Reader,
    main_pid: impl Fn() -> u32,
    service: &Service,
    is_new: impl Fn(&str) -> bool,
) -> Flags {
    let pid = main_pid();
    let has_account = service
        .user
        .as_deref()
        .is_some_and(|user| !matches!(user, "root" | "0"));
    // First, because an account can also make the reader of its command line wait for ever.
    if has_account || !is_of_root(reader, pid) {
        return Flags::new();
    }
    let line = reader
        .kernel(Path::new(&format!("/proc/{pid}/cmdline")))
        .unwrap_or_default();
    let mut flags = service.running(line.as_bytes());
    flags.retain(|(flag, _)| is_new(flag));
    // A unit that exits in a loop leaves its numbers to the processes of users.
    let counts = !flags.is_empty() && is_of_root(reader, pid) && main_pid() == pid;
    if counts { flags } else { Flags::new() }
}

/// Whether root started the program of a process. `sudo` has root's ids, too, whoever started it, but also `AT_SECURE` (`getauxval(3)`).
fn is_of_root(reader: &Reader, pid: u32) -> bool {
    const AT_SECURE: usize = 23;
    let status = reader
        .kernel(Path::new(&format!("/proc/{pid}/status")))
        .unwrap_or_default();
    // That of a process which is exiting cannot be read.
    let vector = reader
        .glance(Path::new(&format!("/proc/{pid}/auxv")))
        .unwrap_or(Observed::Absent);
    let plain = [AT_SECURE.to_ne_bytes(), 0usize.to_ne_bytes()].concat();
    let is_plain = vector
        .present()
        .is_some_and(|(_, bytes)| bytes.chunks(plain.len()).any(|entry| entry == plain));
    is_plain && status.lines().any(|line| line == "Uid:\t0\t0\t0\t0")
}

/// What the names of flags with secrets contain, such as `token` and `etcd-s3-secret-key` of k3s.
const SECRET: [&str; 9] = [
    "token",
    "secret",
    "password",
    "passphrase",
    "access-key",
    "url-header",
    "urlheader",
    "discovery-user",
    "vpn-auth",
];

/// Whether a flag has a secret itself, not the path of a file. Facts are in the files of runs, and in messages.
fn is_secret(flag: &str, value: &str) -> bool {
    let flag = flag.to_lowercase();
    // A secret in Base64 can begin with a slash, too.
    let is_path = value.starts_with('/') && flag.ends_with("file");
    let is_url = value.contains("://");
    let logs_in = is_url && (value.contains('?') || ["discovery", "manifest-url"].contains(&&*flag))
        || value.split_once('@').is_some_and(|(user, rest)| user.contains(':') && !rest.starts_with("sha256:"))
        || value.contains("password=")
        || flag == "user"
        // Further flags, which can be any.
        || value.starts_with('-') && value.contains(['=', ' ']);
    logs_in || !is_path && SECRET.iter().any(|word| flag.contains(word))
}

/// The most flags from one file. The API server knows about two hundred.
const MOST_FLAGS: usize = 2000;

/// Flags that can be given several times. Of others, programs use the last one.
const REPEATED: [&str; 4] = [
    "api-audiences",
    "service-account-issuer",
    "service-account-key-file",
    "tls-sni-cert-key",
];

/// Adds the flags of a component, the value that counts first.
fn add(facts: &mut Facts, id: &str, flags: Flags, place: &str) {
    if flags.len() > MOST_FLAGS {
        let text = format!("{id} has more than {MOST_FLAGS} flags {place}");
        return facts.add("unreadable", text, place);
    }
    let flags = flags.into_iter();
    let flags = flags.filter(|(flag, value)| !is_secret(flag, value));
    let (repeated, others): (Flags, Flags) =
        flags.partition(|(flag, _)| REPEATED.contains(&flag.as_str()));
    for (flag, value) in repeated.into_iter().chain(others.into_iter().rev()) {
        // `concat` allocates once, and a control plane has a hundred flags.
        let why = ["--", &flag, " ", place].concat();
        facts.add(["flag:", id, ":", &flag].concat(), value, why);
    }
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Adds the hostname and, on the running system, the interface addresses.
pub(super) fn from_host(reader: &Reader, facts: &mut Facts) -> Result<(), StoreError> {
    if let Observed::Present(name) = reader.about_host("/etc/hostname")? {
        // The first line that is no comment counts (`hostname(5)`).
        let text = String::from_utf8_lossy(&name);
        let mut lines = text.lines().map(str::trim);
        let name = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
        let is_odd = |c: char| c.is_whitespace() || c == char::REPLACEMENT_CHARACTER;
        if let Some(name) = name.filter(|name| !name.contains(is_odd)) {
            facts.add("fact:hostname", name.to_lowercase(), "/etc/hostname");
        }
    }
    if reader.is_live() {
        let local = ["/proc/net/fib_trie", "/proc/net/if_inet6"].map(Path::new);
        let v4 = reader.kernel(local[0])?;
        let v6 = reader.kernel(local[1])?;
        for address in addresses(&v4, &v6) {
            facts.add(
                "fact:addresses",
                address.to_string(),
                "an interface of this node",
            );
        }
    }
    Ok(())
}

/// Adds the tenant and namespace of Secrets, the manifest of each that is exported, and whether their controller is paused.
pub(super) fn from_secrets(
    reader: &Reader,
    profile: &Profile,
    facts: &mut Facts,
) -> Result<(), StoreError> {
    let Some(rule) = &profile.secrets else {
        return Ok(());
    };
    for (secret, manifest) in reader.secrets()? {
        if let Some(tenant) = secret.labels.get(&rule.tenant) {
            let why = format!("label {} of Secret {}", rule.tenant, secret.name);
            facts.add("fact:tenant", tenant, why);
            let why = format!("namespace of Secret {}", secret.name);
            facts.add("fact:namespace", &secret.namespace, why);
        }
        if let Some(file) = manifest {
            let key = format!("manifest:{}", secret.name);
            facts.add(key, file.display().to_string(), "its manifest");
        }
    }
    if let Some(pause) = &rule.pause
        && let Some(object) = source::filled(&pause.object, profile, facts)
        && reader.has_annotation(&object, &pause.annotation)?
    {
        facts.add(PAUSED, "true", format!("annotation {}", pause.annotation));
    }
    Ok(())
}

/// Adds the servers that kubeconfigs name. They become names of the API server, so those that an account can change do not count.
pub(super) fn from_kubeconfigs(credentials: &[CredentialState], facts: &mut Facts) {
    for credential in credentials {
        if let Some(kubeconfig) = &credential.kubeconfig
            && let Some(server) = &kubeconfig.server
            && !kubeconfig.is_changeable
            // It would be read as a list, of any length.
            && !server.contains(',')
        {
            facts.add("kubeconfig", server, format!("server in {}", credential.id));
        }
    }
}

/// Adds the node's name, from the first of: the tenant of Secrets, the kubelet's flag or certificate, etcd's flag or certificate,
/// the hostname. An account could put any name into a certificate of its own.
pub(super) fn node_name(
    credentials: &[CredentialState],
    is_roots: impl Fn(&CredentialState) -> bool,
    facts: &mut Facts,
) {
    let flag = |facts: &Facts, key: &str| facts.first(key).cloned();
    let mut candidates = Vec::new();
    if let Some(fact) = flag(facts, "fact:tenant") {
        candidates.push((fact.value, fact.why));
    }
    if let Some(fact) = flag(facts, "flag:kubelet:hostname-override") {
        candidates.push((fact.value, fact.why));
    }
    for credential in credentials
        .iter()
        .filter(|one| one.id.contains(KUBELET) && !one.signer.is_empty() && is_roots(one))
    {
        let cn = credential
            .cert()
            .and_then(|cert| cert.subject.common_name());
        if let Some(name) = cn.as_deref().and_then(|cn| cn.strip_prefix("system:node:")) {
            candidates.push((name.to_owned(), format!("common name in {}", credential.id)));
        }
    }
    if let Some(fact) = flag(facts, "flag:etcd:name") {
        candidates.push((fact.value, fact.why));
    }
    for credential in credentials {
        let etcd = matches!(&credential.placement, Placement::Pair { .. })
            && credential.id == "etcd-server";
        if let Some(cn) = credential
            .cert()
            .and_then(|c| c.subject.common_name())
            .filter(|_| etcd && is_roots(credential))
        {
            candidates.push((cn, format!("common name in {}", credential.id)));
        }
    }
    if let Some(fact) = flag(facts, "fact:hostname") {
        candidates.push((fact.value, fact.why));
    }
    // That is a user of Kubernetes, such as `system:kube-controller-manager` or a mail address: the CA would sign a login with its name.
    let mut names = candidates
        .into_iter()
        .filter(|(name, _)| !name.contains([':', '@']));
    if let Some((name, why)) = names.next() {
        facts.add("fact:node-name", name, why);
    }
}

/// The addresses in the kernel's tables that other hosts can reach, so neither loopback nor link-local ones.
fn addresses(fib_trie: &str, if_inet6: &str) -> Vec<IpAddr> {
    let mut all = Vec::new();
    let mut last: Option<IpAddr> = None;
    for line in fib_trie.lines() {
        let line = line.trim_start_matches([' ', '|', '-', '+']);
        if line.starts_with("/32 host LOCAL") {
            all.extend(last.filter(|ip| !ip.is_loopback()));
        } else if let Some(word) = line.split_ascii_whitespace().next() {
            last = word.parse().ok().or(last);
        }
    }
    for line in if_inet6.lines() {
        let hex = line.split_ascii_whitespace().next().unwrap_or_default();
        if let Ok(bits) = u128::from_str_radix(hex, 16) {
            let v6 = Ipv6Addr::from(bits);
            let link_local = v6.segments()[0] & 0xffc0 == 0xfe80;
            if !v6.is_loopback() && !link_local {
                all.push(v6.into());
            }
        }
    }
    all.sort();
    all.dedup();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_with_secrets_are_no_facts() {
        for (flag, value) in [
            ("token", "K10ab::server:cd"),
            ("etcd-s3-secret-key", "x"),
            ("discovery-password", "/x"),
            ("discovery-user", "name:x"),
            ("manifest-url-header", "X-Key:x"),
            ("datastore-endpoint", "mysql://root:x@tcp(db:3306)/k3s"),
            (
                "discovery",
                "https://discovery.example.org/3e86b59982e49066",
            ),
            ("log-url", "https://logs.example.org/in?key=x"),
            ("datastore-endpoint", "host=db password=x"),
            ("discovery-proxy", "name:x@proxy:3128"),
            ("manifest-url", "https://example.org/x/pods.yaml"),
            ("opts", "--user=root:x"),
        ] {
            assert!(is_secret(flag, value), "{flag}");
        }
        for (flag, value) in [
            ("token-auth-file", "/etc/kubernetes/tokens"),
            ("etcd-servers", "https://10.0.0.1:2379"),
            ("pod-infra-container-image", "pause:3.10@sha256:ee65"),
            ("service-account-key-file", "/etc/kubernetes/pki/sa.pub"),
        ] {
            assert!(!is_secret(flag, value), "{flag}");
        }
    }

    #[test]
    fn reads_the_kernels_address_tables() {
        let trie = "Main:\n  +-- 0.0.0.0/0 3 0 5\n     |-- 10.1.2.3\n        /32 host LOCAL\n     |-- 127.0.0.1\n        /32 host LOCAL\n     |-- 10.1.2.0\n        /24 link UNICAST\n";
        let v6 = "fe800000000000000000000000000001 02 40 20 80 eth0\nfd000000000000000000000000000005 02 40 00 80 eth0\n";
        let found: Vec<String> = addresses(trie, v6)
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(found, ["10.1.2.3", "fd00::5"]);
    }

    #[test]
    fn only_a_process_of_root_that_is_still_the_units_adds_flags() {
        let root = tempfile::tempdir().unwrap();
        let at = root.path().join("proc/7");
        std::fs::create_dir_all(&at).unwrap();
        std::fs::write(at.join("cmdline"), "/bin/etcd\0--key-file=/etc/shadow\0").unwrap();
        let disk = crate::host::fs::Disk::open(root.path()).unwrap();
        let reader = Reader::new(&disk, &crate::observe::KnownFlags::default());
        let service = Service::read("etcd", &[b"[Service]\nExecStart=/bin/etcd\n"]);
        for (uid, secure, later, count) in
            [(998, 0, 7, 0), (0, 1, 7, 0), (0, 0, 8, 0), (0, 0, 7, 1)]
        {
            std::fs::write(
                at.join("auxv"),
                [6, 4096, 23, secure].map(usize::to_ne_bytes).concat(),
            )
            .unwrap();
            std::fs::write(at.join("status"), format!("Uid:\t{uid}\t0\t0\t0\n")).unwrap();
            let pid = std::cell::Cell::new(7);
            let flags = running(&reader, || pid.replace(later), &service, |_| true);
            assert_eq!(flags.len(), count, "{uid} {secure} {later}");
        }
        let of_account = Service::read("etcd", &[b"[Service]\nUser=etcd\n"]);
        assert_eq!(running(&reader, || 7, &of_account, |_| true), []);
    }

    #[test]
    fn the_kernel_shows_that_root_started_this_process() {
        let disk = crate::host::fs::Disk::open(Path::new("/")).unwrap();
        let reader = Reader::new(&disk, &crate::observe::KnownFlags::default());
        let is_root = rustix::process::geteuid().is_root();
        assert_eq!(is_of_root(&reader, std::process::id()), is_root);
    }
}
