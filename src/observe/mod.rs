//! Reads a node's files and asks its running components; changes nothing and returns an inventory.

pub mod clients;
mod clock;
mod facts;
mod found;
mod inputs;
pub(crate) mod live;
mod reader;
mod writers;

pub use live::Depth;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::host::fs::StoreError;
use crate::host::fs::disk::Disk;
use crate::host::fs::rights::OfRoot;
use crate::host::systemd;
use crate::node::facts::{CHANGEABLE, Fact, Facts, UNANSWERED};
use crate::node::inventory::{
    AuthorityState, CredentialState, Inventory, KeyFacts, KeyPairState, KubeconfigState, Node,
    Placement, Rotations, Scope, WantedName,
};
use crate::node::kubeconfig::{Kubeconfig, Material};
use crate::node::location::{Observed, Place};
use crate::node::profile::{
    Credential, CredentialAt, ETCD_CAS, KeyPair, OneOrMany, Profile, source,
};
use crate::node::static_pod::Mounts;
use crate::node::template;
use crate::pki::cert::Cert;
use crate::pki::cert_template::Usage;
use crate::pki::chain;
use crate::pki::crypto::{self, Signer};
use crate::pki::digest::Digest;
use crate::pki::key::PrivateKey;
use crate::pki::pem;
use crate::pki::san::San;
use crate::pki::utc::Utc;

use reader::Reader;
pub use reader::{KnownFlags, parsed_key, public_keys};
use writers::Writers;

/// What to observe, and the time to judge it by.
#[derive(Clone, Debug)]
pub struct ObserveOptions {
    /// The time to judge certificates by.
    pub now: Utc,
    /// The system clock's time.
    pub system: Utc,
    /// The time that the operator stated.
    pub stated: Option<Utc>,
    /// The directory of earlier runs; their timestamps help to check the clock.
    pub state_dir: PathBuf,
    /// Whether to search for certificates outside of the profile.
    pub search: bool,
    /// How much of the running node to observe; ignored unless the root is the running system's.
    pub depth: Depth,
    /// What earlier looks parsed.
    pub known: KnownFlags,
    /// The files of other accounts that added to the profile, each with a file that it named. They may say something else by now.
    pub changeable: Vec<(PathBuf, PathBuf)>,
    /// The units about which systemd said nothing while the profile was completed. It may lack their files, whatever systemd says later.
    pub unanswered: Vec<Fact>,
}

/// Returns the profile with what this node's components read besides the files of its layout.
pub fn complete(
    disk: &Disk,
    profile: Profile,
    look: &mut ObserveOptions,
) -> Result<Profile, StoreError> {
    let reader = Reader::new(disk, &look.known);
    let mut facts = Facts::default();
    facts::from_component(&reader, &profile, facts::KUBELET, &mut facts)?;
    let profile = profile.with_manifests_of(&facts);
    facts::from_others(&reader, &profile, &mut facts)?;
    look.unanswered = facts.all(UNANSWERED).to_vec();
    let profile = profile.with_discovered(&facts);
    let discovered = profile.discovered_files();
    if !discovered.is_empty() {
        let owner = disk.owner_of_layout(&profile.anchor)?;
        let known = &OfRoot::default();
        look.changeable = Writers { disk, owner, known }.changeable(&reader, &discovered, &facts);
    }
    Ok(profile)
}

/// Returns the key pairs of a node, without reading its certificates.
pub fn only_key_pairs(
    disk: &Disk,
    profile: &Profile,
    look: &ObserveOptions,
) -> Result<Vec<KeyPairState>, StoreError> {
    let reader = Reader::new(disk, &look.known);
    key_pairs(&reader, profile, &of_configuration(&reader, profile)?)
}

/// What the host and the configuration of its components say.
fn of_configuration(reader: &Reader, profile: &Profile) -> Result<Facts, StoreError> {
    let mut facts = Facts::default();
    facts::from_host(reader, &mut facts)?;
    facts::from_secrets(reader, profile, &mut facts)?;
    facts::from_component(reader, profile, facts::KUBELET, &mut facts)?;
    facts::from_others(reader, profile, &mut facts)?;
    Ok(facts)
}

/// Returns the inventory of a node. `rotations` reads what earlier runs did to its keys, and is called only if that matters.
///
/// # Errors
///
/// Only if observing is impossible; a single unreadable file becomes [`Observed::Unknown`] in the inventory.
pub fn observe(
    disk: &Disk,
    profile: &Profile,
    look: &ObserveOptions,
    rotations: impl FnOnce() -> Rotations,
) -> Result<Inventory, StoreError> {
    let reader = Reader::new(disk, &look.known);
    let mut facts = of_configuration(&reader, profile)?;
    for unit in &look.unanswered {
        facts.add(UNANSWERED, &unit.value, &unit.why);
    }
    let owner = reader.owner(&profile.anchor)?;
    let writers = Writers {
        disk,
        owner: disk.owner_of_layout(&profile.anchor)?,
        known: &OfRoot::default(),
    };
    let mut authorities = authorities(&reader, writers, profile, &facts)?;
    let mut credentials = credentials(&reader, writers, profile, &facts)?;
    copies(
        &reader,
        writers,
        profile,
        &facts,
        &credentials,
        &mut authorities,
    )?;
    mark_changeable_kubeconfigs(&mut credentials, writers, profile);
    facts::from_kubeconfigs(&credentials, &mut facts);
    facts::node_name(&credentials, |one| writers.is_roots(one), &mut facts);
    for credential in credentials.iter_mut().filter(|one| one.signer.is_empty()) {
        find_signer(credential, &authorities, writers);
    }
    for credential in &mut credentials {
        let signer = authorities.iter().find(|ca| ca.is(&credential.signer));
        if let Some(signer) = signer {
            credential.signer.clone_from(&signer.id);
        }
        names(credential, profile, &facts);
        credential.is_key_odd |= credential
            .files()
            .is_some_and(|(_, key)| reader.is_odd(key));
        credential.flaw = flaw(&reader, credential, profile);
    }
    share_names(&reader, writers.owner, &mut credentials)?;
    let key_pairs = key_pairs(&reader, profile, &facts)?;
    for ca in &mut authorities {
        ca.token_flag = token_flag(&reader, writers.owner, ca, &key_pairs, &facts)?;
    }
    let id = identity(&reader, &facts, &authorities)?;
    let search = || found::search(&reader, profile, &reader.paths());
    let found = look.search.then(search).transpose()?.unwrap_or_default();
    judge_writers(
        &mut credentials,
        &authorities,
        (&reader, writers),
        profile,
        &facts,
    );
    let name = facts.first("fact:node-name").cloned();
    let known = reader.paths();
    let changeable = writers.changeable(&reader, &known, &facts);
    add_changeable(changeable.iter().chain(&look.changeable), &mut facts);
    inputs::signers(&reader, &authorities, &mut facts)?;
    if !disk.is_live() {
        inputs::missing(&reader, &profile.anchor, &known, &mut facts)?;
        inputs::other_cas(&reader, &authorities, &credentials, &mut facts)?;
    }
    let clock = clock::facts(disk, look, &reader, &authorities, &credentials, &facts)?;
    let mut inventory = Inventory {
        profile: profile.name.clone(),
        node: Node { name, id },
        scope: match &profile.secrets {
            Some(_) => Scope::Secrets,
            None if disk.is_live() => Scope::Live,
            None => Scope::Files,
        },
        at: look.now,
        clock,
        facts,
        objects: reader.objects(),
        owner,
        is_unprivileged: !rustix::process::geteuid().is_root(),
        authorities,
        credentials,
        key_pairs,
        found,
        former_keys: Vec::new(),
        withdrawn_keys: Vec::new(),
        live: None,
    };
    if inventory.may_be_rotating() || disk.is_live() && look.depth == Depth::Proof {
        inventory.add_rotations(&rotations());
    }
    // In a chroot or a rescue system, systemd does not run, nor do the node's components.
    if disk.is_live() && look.depth != Depth::Files && systemd::is_running() {
        inventory.live = Some(live::look(disk, profile, &inventory, look.depth));
    }
    Ok(inventory)
}

/// Finds who signed each credential, and what of it another account may have chosen.
fn judge_writers(
    credentials: &mut [CredentialState],
    authorities: &[AuthorityState],
    (reader, writers): (&Reader, Writers),
    profile: &Profile,
    facts: &Facts,
) {
    let mut groups: BTreeMap<&str, Vec<&CredentialState>> = BTreeMap::new();
    for leaf in credentials.iter() {
        groups.entry(leaf.group()).or_default().push(leaf);
    }
    let groups = groups.into_iter().map(|(id, group)| {
        let ids: Vec<String> = group.iter().map(|leaf| leaf.id.clone()).collect();
        (
            id.to_owned(),
            (ids, writers.joined(&group, (profile, facts))),
        )
    });
    let groups: BTreeMap<_, _> = groups.collect();
    for leaf in credentials {
        (leaf.signed, leaf.anchor, leaf.intermediates) = signed(leaf, &leaf.signer, authorities);
        let Some(ca) = authorities.iter().find(|ca| ca.id == leaf.signer) else {
            continue;
        };
        let key_owner = reader.as_read(&ca.key_path).map(|(uid, _)| uid);
        let ((ids, joined), known) = (&groups[leaf.group()], (profile, facts, authorities));
        leaf.may_be_planted = writers.may_be_planted(leaf, ca, key_owner, (profile, facts));
        leaf.key_may_be_planted = writers.may_have_planted_key((leaf, ids), ca, (profile, facts));
        leaf.is_changeable = ETCD_CAS.iter().any(|id| ca.is(id)) && !writers.is_roots(leaf);
        let chosen = joined
            .clone()
            .or_else(|| writers.chosen(leaf, ca, reader, profile));
        leaf.chosen = chosen.or_else(|| writers.borrowed(leaf, ca, key_owner, known));
    }
}

fn mark_changeable_kubeconfigs(
    credentials: &mut [CredentialState],
    writers: Writers,
    profile: &Profile,
) {
    for index in 0..credentials.len() {
        let path = credentials[index].kubeconfig.as_ref().map(|one| &one.path);
        let has_other =
            path.is_some_and(|path| has_other_writer(path, credentials, writers, profile));
        if let Some(kubeconfig) = &mut credentials[index].kubeconfig {
            kubeconfig.is_changeable = has_other;
        }
    }
}

/// Whether somebody else than the administrator can change a file. A management cluster can give the right to change a single Secret.
fn has_other_writer(
    file: &Path,
    credentials: &[CredentialState],
    writers: Writers,
    profile: &Profile,
) -> bool {
    if profile.secrets.is_none() {
        return writers.has_other(file);
    }
    let all = credentials.iter();
    let of_admin = all.filter(|one| profile.admin.contains(&one.id));
    let mut secrets = of_admin.filter_map(|one| one.path().parent());
    secrets.all(|secret| file.parent() != Some(secret))
}

/// Adds one fact for each configuration file of another account, with a file that it names.
fn add_changeable<'a>(all: impl Iterator<Item = &'a (PathBuf, PathBuf)>, facts: &mut Facts) {
    for (config, file) in all.cloned().collect::<BTreeMap<_, _>>() {
        let [config, file] = [config, file].map(|path| path.display().to_string());
        facts.add(CHANGEABLE, config, file);
    }
}

fn authorities(
    reader: &Reader,
    writers: Writers,
    profile: &Profile,
    facts: &Facts,
) -> Result<Vec<AuthorityState>, StoreError> {
    let mut all: Vec<AuthorityState> = Vec::new();
    for (id, authority) in &profile.authority {
        let cert_path = path(source::first(&authority.at.cert, profile, facts));
        // Without a path, this node does not use the CA.
        if cert_path.as_os_str().is_empty() {
            continue;
        }
        let key_path = path(source::first(&authority.at.key, profile, facts));
        let text = reader.bytes(&key_path)?;
        let key_flaw = text.present().and_then(|text| flaw_of_key(text));
        let key = reader::flatten(text, parsed_key);
        let mut chain = reader
            .certs(&cert_path)?
            .map(|chain| signing_first(chain, &key));
        if reader.is_odd(&cert_path) {
            chain = Observed::Unknown(FORM.to_owned());
        }
        let mut state = AuthorityState {
            id: id.clone(),
            cert_path,
            key_path,
            chain,
            external: authority.external && key == Observed::Absent,
            key_flaw: key_flaw.map(str::to_owned),
            may_be_planted: false,
            old_key: None,
            given: Vec::new(),
            vanished: Vec::new(),
            dropped: Vec::new(),
            key,
            copies: Vec::new(),
            signing: Vec::new(),
            crowded: Vec::new(),
            token_flag: None,
            keys: Vec::new(),
            aliases: Vec::new(),
            new_key: None,
        };
        state.may_be_planted = writers.may_have_planted(&state);
        match all.iter_mut().find(|known| is_one(writers, known, &state)) {
            Some(known) => known.aliases.push(state.id),
            None => all.push(state),
        }
    }
    Ok(all)
}

/// Why a component could not sign with the key of a CA that rescue-kit can read.
fn flaw_of_key(text: &[u8]) -> Option<&'static str> {
    let key = PrivateKey::from_pem(text).ok()?;
    flaw_of_label(&key, text)
        .or_else(|| (!pem::is_read_by_go(pem::lines_of_key(text))).then_some(FORM))
}

/// Finds further copies of the CA certificates in the files that flags, kubeconfigs and the profile name.
fn copies(
    reader: &Reader,
    writers: Writers,
    profile: &Profile,
    facts: &Facts,
    credentials: &[CredentialState],
    authorities: &mut [AuthorityState],
) -> Result<(), StoreError> {
    let is_flag = |key: &str| {
        let names_ca = key.to_ascii_lowercase().contains("ca") || key.contains(":cluster-signing-");
        key.starts_with("flag:") && names_ca
    };
    let flags = facts.iter().filter(|(key, _)| is_flag(key));
    let flags = flags
        .flat_map(|(_, values)| values)
        .map(|fact| PathBuf::from(&fact.value));
    let kubeconfigs = credentials
        .iter()
        .filter_map(|credential| credential.kubeconfig.as_ref());
    let named = kubeconfigs.filter_map(|kubeconfig| kubeconfig.ca_file.clone());
    let known = profile.authority.values();
    let known = known.flat_map(|ca| ca.at.copies.iter().chain(&ca.at.signing));
    let known = known.filter_map(|copy| source::filled(copy, profile, facts));
    let mut files: Vec<PathBuf> = flags
        .chain(named)
        .chain(known.map(PathBuf::from))
        .filter(|path| path.is_absolute())
        .collect();
    files.sort();
    files.dedup();
    let own: Vec<PathBuf> = authorities
        .iter()
        .map(|known| known.cert_path.clone())
        .collect();
    files.retain(|path| !own.contains(path));
    for path in files {
        let seen = reader.glance(&path)?;
        let Observed::Present((_, bytes)) = seen else {
            continue;
        };
        let Ok(certs) = Cert::all_from_pem(&bytes) else {
            continue;
        };
        let holds = |authority: &&mut AuthorityState| {
            authority
                .cert()
                .is_some_and(|own| certs.iter().any(|cert| cert.der == own.der))
                && (writers.may_claim(authority, &path)
                    || ETCD_CAS.contains(&authority.id.as_str()) && is_only_for_etcd(&path, facts))
        };
        for authority in authorities.iter_mut().filter(holds) {
            let known = (&authority.cert_path, &authority.copies[..]);
            if is_known_file(reader, writers.owner, known, &path)? {
                continue;
            }
            authority.copies.push(path.clone());
            if certs.len() > 1 {
                authority.crowded.push(path.clone());
            }
            // A plan may replace this copy, so record its version.
            reader.bytes(&path)?;
        }
    }
    for authority in authorities {
        let Some(rule) = profile.authority.get(&authority.id) else {
            continue;
        };
        let filled = |copy: &String| source::filled(copy, profile, facts).map(PathBuf::from);
        let signing = rule.at.signing.iter().filter_map(filled);
        authority.signing = signing
            .filter(|path| *path == authority.cert_path || authority.copies.contains(path))
            .collect();
        if authority
            .chain
            .present()
            .is_some_and(|chain| chain.len() > 1)
        {
            authority.crowded.push(authority.cert_path.clone());
        }
        // Without the key, no controller manager signs with that file.
        let (signing, signs) = (&authority.signing, authority.key != Observed::Absent);
        authority
            .crowded
            .retain(|path| signs && signing.contains(path));
        let known: Vec<PathBuf> = rule.at.keys.iter().filter_map(filled).collect();
        authority.keys = copies_of_key(reader, writers, authority, known, facts)?;
    }
    Ok(())
}

/// The further files with the key of a CA: those of the `known` ones, and those with which the controller manager signs.
fn copies_of_key(
    reader: &Reader,
    writers: Writers,
    ca: &AuthorityState,
    known: Vec<PathBuf>,
    facts: &Facts,
) -> Result<Vec<PathBuf>, StoreError> {
    let is_own = |key: &KeyFacts| {
        ca.cert()
            .is_some_and(|cert| cert.key_digest() == key.public)
    };
    let mut copies = Vec::new();
    for path in known {
        // A rotation gives the new key also to the copies that are damaged, or were lost with the former one.
        let copy = reader.key(&path)?;
        let is_lost = || copy != Observed::Absent || ca.key.present().is_none();
        if copy.present().map_or_else(is_lost, is_own) {
            copies.push(path);
        }
    }
    for (_, cert, path) in facts.signing_pairs() {
        // A rotation must replace both files of a pair.
        let is_replaced = cert == ca.cert_path || ca.copies.iter().any(|copy| copy == cert);
        if path == ca.key_path || ca.external || !is_replaced {
            continue;
        }
        let Observed::Present((_, text)) = reader.glance(path)? else {
            continue;
        };
        if parsed_key(&text).present().is_some_and(is_own)
            && !is_known_file(reader, writers.owner, (&ca.key_path, &copies), path)?
        {
            // A plan may replace this copy, so record its version.
            reader.bytes(path)?;
            copies.push(path.to_path_buf());
        }
    }
    Ok(copies)
}

/// The first flag for tokens that leads to a file of a CA's key, with its component and path.
fn token_flag(
    reader: &Reader,
    owner: u32,
    ca: &AuthorityState,
    pairs: &[KeyPairState],
    facts: &Facts,
) -> Result<Option<(String, String, PathBuf)>, StoreError> {
    let own = ca.key.present().map(|key| key.public);
    let mut keys = pairs.iter().filter_map(|pair| pair.private.present());
    // Links are followed only if they can lead there.
    let is_shared = keys.any(|key| Some(key.public) == own);
    for (component, flag, file) in facts.inputs() {
        let path = PathBuf::from(&file.value);
        if flag.starts_with("service-account-")
            && (path == ca.key_path
                || ca.keys.contains(&path)
                || is_shared && is_known_file(reader, owner, (&ca.key_path, &ca.keys), &path)?)
        {
            return Ok(Some((component.to_owned(), flag.to_owned(), path)));
        }
    }
    Ok(None)
}

/// Whether a path is a second name of one of a CA's files, as with `pki` and `ssl` of kubespray.
fn is_known_file(
    reader: &Reader,
    owner: u32,
    (own, copies): (&PathBuf, &[PathBuf]),
    path: &Path,
) -> Result<bool, StoreError> {
    let real = reader.real(path, owner)?;
    for known in copies.iter().chain([own]) {
        if reader.real(known, owner)? == real {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether flags name a file, and all of them say with it which CA etcd has.
fn is_only_for_etcd(path: &Path, facts: &Facts) -> bool {
    let mut flags = facts
        .inputs()
        .filter(|(.., fact)| Path::new(&fact.value) == path)
        .peekable();
    flags.peek().is_some()
        && flags.all(|(component, flag, _)| component == "etcd" || flag == "etcd-cafile")
}

/// Whether two CAs of the profile are the same: they use one file, or the second is a copy without a key of its own.
fn is_one(writers: Writers, known: &AuthorityState, other: &AuthorityState) -> bool {
    if known.external != other.external {
        return false;
    }
    let copy = known
        .cert()
        .zip(other.cert())
        .is_some_and(|(a, b)| a.der == b.der);
    known.cert_path == other.cert_path
        || (copy && known.key_path == other.key_path && known.pairs() == Some(true))
        || (copy
            && other.key == Observed::Absent
            // The writer of one Secret must not choose the CA that signs for another.
            && (!writers.disk.has_secrets() || other.cert_path.parent() == known.cert_path.parent())
            && writers.decides(&other.cert_path, &known.cert_path)
            && writers.may_claim(known, &other.cert_path))
}

/// Merges the required names of credentials that share one certificate file.
fn share_names(
    reader: &Reader,
    owner: u32,
    credentials: &mut [CredentialState],
) -> Result<(), StoreError> {
    let mut first = BTreeMap::new();
    for index in 0..credentials.len() {
        let Some((cert, _)) = credentials[index].files() else {
            continue;
        };
        // By now, another account may have made its file a link to one of root's.
        let file = (reader.real(cert, owner)?, reader.as_read(cert));
        let before = *first.entry(file).or_insert(index);
        if before == index {
            continue;
        }
        let (known, rest) = credentials.split_at_mut(index);
        let (known, own) = (&mut known[before], &mut rest[0]);
        own.shares = Some(known.id.clone());
        let key_file = |one: &CredentialState| reader.real(one.placement.key_path(), owner);
        // A link to a lost key has no real path.
        let may_lead_there =
            known.key == Observed::Absent && matches!(own.key, Observed::Unknown(_));
        own.has_other_key = !may_lead_there && key_file(own)? != key_file(known)?;
        own.signer.clone_from(&known.signer);
        union(&mut known.wanted, &own.wanted);
        union(&mut known.advised, &own.advised);
        known.unresolved.append(&mut own.unresolved);
    }
    for index in 0..credentials.len() {
        let (known, rest) = credentials.split_at_mut(index);
        let own = &mut rest[0];
        if let Some(group) = &own.shares
            && let Some(known) = known.iter().find(|known| known.id == *group)
        {
            own.wanted.clone_from(&known.wanted);
            own.advised.clone_from(&known.advised);
            own.unresolved.clone_from(&known.unresolved);
        }
        let required = &own.wanted;
        own.advised
            .retain(|advised| required.iter().all(|name| name.san != advised.san));
    }
    Ok(())
}

fn union(names: &mut Vec<WantedName>, more: &[WantedName]) {
    for name in more {
        if names.iter().all(|known| known.san != name.san) {
            names.push(name.clone());
        }
    }
}

/// Moves the certificate that matches the CA's key to the front of its bundle.
fn signing_first(mut chain: Vec<Cert>, key: &Observed<KeyFacts>) -> Vec<Cert> {
    if let Some(key) = key.present() {
        let fits = |cert: &Cert| cert.key_digest() == key.public;
        if let Some(index) = chain.iter().position(fits) {
            chain[..=index].rotate_right(1);
        }
    }
    chain
}

fn credentials(
    reader: &Reader,
    writers: Writers,
    profile: &Profile,
    facts: &Facts,
) -> Result<Vec<CredentialState>, StoreError> {
    let mut all = Vec::new();
    for (id, rule) in &profile.credential {
        let mut state = blank(id, rule);
        state.external |= profile.renewed_by.is_some();
        match &rule.at {
            CredentialAt::Pair { cert, key } => {
                let cert = path(source::first(cert, profile, facts));
                let key = path(source::first(key, profile, facts));
                let is_empty = |path| -> Result<bool, StoreError> {
                    let bytes = reader.bytes(path)?;
                    Ok(bytes.present().is_some_and(|bytes| bytes.is_empty()))
                };
                if !(rule.exported && is_empty(&cert)? && is_empty(&key)?) {
                    state.chain = reader.leaf(&cert)?;
                    state.key = reader.key(&key)?;
                }
                state.placement = Placement::Pair { cert, key };
            },
            CredentialAt::Pem { pem, link } => {
                let path = path(source::first(pem, profile, facts));
                reader.entry(&path)?;
                state.chain = reader.leaf(&path)?;
                state.key = reader.key(&path)?;
                let beside = path.parent().unwrap_or_else(|| Path::new("/"));
                state.taken = reader
                    .list(beside)?
                    .into_iter()
                    .map(|(name, _)| name)
                    .collect();
                state.placement = Placement::Pem {
                    path,
                    link: link.clone(),
                };
            },
            CredentialAt::Kubeconfig { kubeconfig } => {
                let at = path(source::first(kubeconfig, profile, facts));
                read_kubeconfig(reader, writers, profile, facts, at, &mut state)?;
            },
        }
        // Without a path, this node does not have the credential.
        if !state.path().as_os_str().is_empty() {
            all.push(state);
        }
    }
    Ok(all)
}

fn blank(id: &str, rule: &Credential) -> CredentialState {
    CredentialState {
        id: id.to_owned(),
        signer: rule.signer.clone(),
        placement: Placement::Embedded {
            kubeconfig: PathBuf::new(),
        },
        chain: Observed::Absent,
        key: Observed::Absent,
        signed: Observed::Absent,
        anchor: None,
        intermediates: Vec::new(),
        wanted: Vec::new(),
        unresolved: Vec::new(),
        advised: Vec::new(),
        kubeconfig: None,
        shares: None,
        has_other_key: false,
        flaw: None,
        is_key_odd: false,
        may_be_planted: false,
        key_may_be_planted: false,
        is_changeable: false,
        chosen: None,
        taken: Vec::new(),
        optional: rule.optional,
        external: rule.external,
    }
}

/// Reads a kubeconfig and its current context's credential, embedded or in separate files.
fn read_kubeconfig(
    reader: &Reader,
    writers: Writers,
    profile: &Profile,
    facts: &Facts,
    at: PathBuf,
    state: &mut CredentialState,
) -> Result<(), StoreError> {
    let parsed = parsed_kubeconfig(reader, &at)?;
    state.placement = Placement::Embedded {
        kubeconfig: at.clone(),
    };
    let kubeconfig = match parsed {
        Observed::Present(kubeconfig) => kubeconfig,
        Observed::Absent => return Ok(()),
        Observed::Unknown(why) => {
            state.chain = Observed::Unknown(why);
            return Ok(());
        },
    };
    let dir = at.parent().unwrap_or_else(|| Path::new("/")).to_path_buf();
    let rule = profile.credential.get(&state.id);
    let is_exported = rule.is_some_and(|rule| rule.exported);
    // A webhook's kubeconfig names another server and its CA.
    if !(state.signer.is_empty() || is_exported && kubeconfig.ca == Material::Absent) {
        let may_name = |file: &Path| {
            let mut cas = profile.authority.values();
            let is_of_ca = cas.any(|ca| path(source::first(&ca.at.cert, profile, facts)) == file);
            profile.secrets.is_none() && (is_of_ca || writers.may_name(&at, file))
        };
        state.kubeconfig = Some(kubeconfig_state(
            reader,
            &kubeconfig,
            (&at, &dir),
            may_name,
        )?);
    }
    match (&kubeconfig.cert, &kubeconfig.key) {
        // Its paths are those of a container. Taken for values, they would let the writer of one Secret choose those of another.
        (Material::File(_), Material::File(_)) if profile.secrets.is_some() => {
            let why = "is in a Secret, and names files instead of embedding its client certificate and key";
            state.chain = Observed::Unknown(why.to_owned());
        },
        (Material::File(cert), Material::File(key)) => {
            let mounts = mounts_for(reader, profile, &state.id)?;
            let [cert, key] =
                [cert, key].map(|file| dir.join(mounts.on_host(&file.to_string_lossy())));
            if let Some(to) = owner_of(&cert, profile, facts) {
                state.placement = Placement::Delegated { kubeconfig: at, to };
                return Ok(());
            }
            if let Some(file) = [&cert, &key]
                .into_iter()
                .find(|file| !writers.may_name(&at, file))
            {
                reader.changeable.borrow_mut().push((at, file.clone()));
                state.chain = Observed::Unknown(OF_OTHERS.to_owned());
                return Ok(());
            }
            state.chain = reader.leaf(&cert)?;
            state.key = reader.key(&key)?;
            state.placement = Placement::Referenced {
                kubeconfig: at,
                cert,
                key,
            };
        },
        (Material::File(_), _) | (_, Material::File(_)) => {
            let why = "names a file for either its client certificate or its client key, and embeds the other";
            state.chain = Observed::Unknown(why.to_owned());
        },
        // Without a client certificate, a webhook's kubeconfig logs in by other means.
        (Material::Absent, _) if state.optional && state.signer.is_empty() || is_exported => {},
        (cert, key) => {
            state.chain = embedded(cert, reader::parsed_certs, "names no client certificate");
            state.key = embedded(key, parsed_key, "names no client key");
            let is_odd =
                |one: &Material| matches!(one, Material::Embedded(pem) if !pem::is_read_by_go(pem));
            state.flaw = is_odd(cert).then(|| FORM.to_owned());
            state.is_key_odd = is_odd(key);
        },
    }
    Ok(())
}

/// Why a file that a kubeconfig names is not read.
const OF_OTHERS: &str =
    "can be changed by another account, and names a file that is not that account's";

/// The mounts of the static pod that reads a credential: the paths in its kubeconfig are those of the container.
fn mounts_for(reader: &Reader, profile: &Profile, id: &str) -> Result<Mounts, StoreError> {
    let user = profile
        .consumer
        .iter()
        .find(|one| one.uses.contains_key(id));
    user.map_or_else(
        || Ok(Mounts::default()),
        |user| facts::mounts_of(reader, profile, &user.id),
    )
}

fn parsed_kubeconfig(reader: &Reader, at: &Path) -> Result<Observed<Kubeconfig>, StoreError> {
    Ok(match reader.bytes(at)? {
        Observed::Absent => Observed::Absent,
        Observed::Unknown(why) => Observed::Unknown(why),
        Observed::Present(bytes) if bytes.is_empty() => Observed::Unknown("is empty".to_owned()),
        Observed::Present(bytes) => match Kubeconfig::parse(&bytes) {
            Ok(kubeconfig) => Observed::Present(kubeconfig),
            Err(error) => Observed::Unknown(error.to_string()),
        },
    })
}

/// The server, user and CA of a kubeconfig; relative paths start at its directory.
fn kubeconfig_state(
    reader: &Reader,
    kubeconfig: &Kubeconfig,
    (at, dir): (&Path, &Path),
    may_name: impl Fn(&Path) -> bool,
) -> Result<KubeconfigState, StoreError> {
    let (ca, ca_file) = match &kubeconfig.ca {
        Material::Absent => (Observed::Absent, None),
        Material::Embedded(pem) if !pem::is_read_by_go(pem) => {
            (Observed::Unknown(FORM.to_owned()), None)
        },
        Material::Embedded(pem) => (reader::parsed_certs(pem), None),
        Material::File(file) if !may_name(&dir.join(file)) => {
            (Observed::Unknown(OF_OTHERS.to_owned()), None)
        },
        Material::File(file) => (reader.certs(&dir.join(file))?, Some(dir.join(file))),
    };
    Ok(KubeconfigState {
        path: at.to_path_buf(),
        server: kubeconfig.server.clone(),
        user: kubeconfig.user.clone(),
        ca,
        ca_file,
        is_changeable: false,
    })
}

fn embedded<T>(
    material: &Material,
    parse: impl Fn(&[u8]) -> Observed<T>,
    missing: &str,
) -> Observed<T> {
    match material {
        Material::Embedded(pem) => parse(pem),
        Material::Absent | Material::File(_) => Observed::Unknown(missing.to_owned()),
    }
}

/// The credential of the profile that is stored in this PEM file.
fn owner_of(file: &Path, profile: &Profile, facts: &Facts) -> Option<String> {
    profile
        .credential
        .iter()
        .find_map(|(id, rule)| match &rule.at {
            CredentialAt::Pem { pem, .. } => {
                (path(source::first(pem, profile, facts)) == file).then(|| id.clone())
            },
            _ => None,
        })
}

/// Fills in the names that the certificate must have, and those that it should have.
fn names(credential: &mut CredentialState, profile: &Profile, facts: &Facts) {
    let Some(rule) = profile.credential.get(&credential.id) else {
        return;
    };
    for source in &rule.san.require {
        let values = source::all(source, profile, facts);
        if values.is_empty() {
            credential.unresolved.push(source.clone());
        }
        for fact in values {
            wanted(&mut credential.wanted, &fact.value, &fact.why);
        }
    }
    for source in &rule.san.advise {
        for fact in source::all(source, profile, facts) {
            let carried = credential.cert().is_some_and(|cert| {
                San::parse(&fact.value).is_some_and(|san| cert.sans.iter().any(|s| s.covers(&san)))
            });
            if !carried {
                wanted(&mut credential.advised, &fact.value, &fact.why);
            }
        }
    }
}

/// Why Kubernetes cannot use a file with PEM blocks, such as one with blanks before its marks.
const FORM: &str = "has a form that Kubernetes does not read";

/// Why Kubernetes refuses a certificate that could be read here.
fn flaw(reader: &Reader, credential: &CredentialState, profile: &Profile) -> Option<String> {
    let rule = profile.credential.get(&credential.id)?;
    let cert = credential.cert()?;
    let is_odd = match &credential.placement {
        Placement::Pair { cert, .. }
        | Placement::Referenced { cert, .. }
        | Placement::Pem { path: cert, .. } => reader.is_odd(cert),
        // Noted when the kubeconfig was read.
        Placement::Embedded { .. } | Placement::Delegated { .. } => credential.flaw.is_some(),
    };
    if is_odd || credential.is_key_odd {
        return Some(FORM.to_owned());
    }
    let wanted = template::usages(&rule.create.template).iter();
    let wanted: Vec<&Usage> = wanted.filter(|usage| usage.is_extended()).collect();
    // Some CAs give a server that is also a client only the usage of a server, and most of it works. Without names, it is a client.
    let is_other = if wanted.contains(&&Usage::ClientAuth) && rule.san.require.is_empty() {
        !cert.allows(Usage::ClientAuth)
    } else if wanted.contains(&&Usage::ServerAuth) {
        !cert.allows(Usage::ServerAuth)
    } else {
        !wanted.is_empty() && !wanted.into_iter().any(|usage| cert.allows(*usage))
    };
    let usages = || format!("may only be used for {}", cert.extended_usages.join(", "));
    // A program reads the whole file.
    let mut all = credential.chain.present()?.iter();
    let flaw = all.find_map(Cert::flaw);
    flaw.or_else(|| is_other.then(usages))
}

fn wanted(names: &mut Vec<WantedName>, value: &str, why: &str) {
    if let Some(san) = San::parse(value)
        && names.iter().all(|name| name.san != san)
    {
        names.push(WantedName {
            san,
            why: why.to_owned(),
        });
    }
}

/// Names the CA of a credential that flags name: one of this node, or else the issuer, which has to renew it.
fn find_signer(credential: &mut CredentialState, authorities: &[AuthorityState], writers: Writers) {
    let own = authorities.iter().find(|authority| {
        let key = authority.key.present().map(|key| key.public);
        let (_, anchor, _) = signed(credential, &authority.id, authorities);
        anchor.is_some()
            && (anchor == key || writers.decides(&authority.cert_path, credential.path()))
    });
    // The layout does not know the user of such a kubeconfig, and only the key shows that the certificate is its own.
    let has_subject =
        matches!(credential.placement, Placement::Pair { .. }) || credential.pairs() == Some(true);
    credential.external = !(own.is_some() && has_subject && writers.may_choose_ca(credential));
    credential.signer = match (own, credential.cert()) {
        (Some(authority), _) => authority.id.clone(),
        (None, Some(cert)) => cert.issuer.to_string(),
        (None, None) => String::new(),
    };
}

/// Whether the CA issued the leaf, directly or through the intermediates in the leaf's file; the digest of the CA's public key, and
/// those of the intermediates. Names are compared byte for byte, as Go does, and signatures are verified.
fn signed(
    credential: &CredentialState,
    signer: &str,
    authorities: &[AuthorityState],
) -> (Observed<bool>, Option<Digest>, Vec<Digest>) {
    let authority = authorities.iter().find(|authority| authority.id == signer);
    let Some([leaf, others @ ..]) = credential.chain.present().map(Vec::as_slice) else {
        return (Observed::Absent, None, Vec::new());
    };
    let Some(anchors) = authority.and_then(|authority| authority.chain.present()) else {
        let why = "its CA cannot be read".to_owned();
        return (Observed::Unknown(why), None, Vec::new());
    };
    let made_by = |cert: &Cert, ca: &Cert| crypto::verify(cert, ca).is_ok();
    let Ok(way) = chain::way(leaf, others, anchors, &made_by) else {
        return (Observed::Present(false), None, Vec::new());
    };
    let between = way.between.iter().map(|cert| cert.sha256()).collect();
    (
        Observed::Present(true),
        Some(way.anchor.key_digest()),
        between,
    )
}

fn key_pairs(
    reader: &Reader,
    profile: &Profile,
    facts: &Facts,
) -> Result<Vec<KeyPairState>, StoreError> {
    let mut all = Vec::new();
    for (id, KeyPair { at }) in &profile.keypair {
        let private_path = path(source::first(&at.private, profile, facts));
        let public_path = public_path(reader, &at.public, &private_path, profile, facts)?;
        if private_path.as_os_str().is_empty() && public_path.as_os_str().is_empty() {
            continue;
        }
        let text = reader.bytes(&private_path)?;
        let flaw = text.present().and_then(|text| flaw_for_tokens(text));
        let mut private = reader::flatten(text, parsed_key);
        let public_keys = reader.public_keys(&public_path)?;
        let own = private.present().map(|key| key.public);
        let public = match own {
            Some(own) if public_keys.iter().any(|key| key.digest == own) => Observed::Present(own),
            _ => reader.public(&public_path)?,
        };
        let is_odd = reader.is_odd(&private_path) || reader.is_odd(&public_path);
        if let Some(why) = flaw.or_else(|| is_odd.then_some(FORM)) {
            private = Observed::Unknown(why.to_owned());
        }
        all.push(KeyPairState {
            id: id.clone(),
            public_path,
            private_path,
            public,
            public_keys,
            private,
            new_key: None,
        });
    }
    Ok(all)
}

/// Why the API server exits with this key for tokens.
fn flaw_for_tokens(text: &[u8]) -> Option<&'static str> {
    let key = PrivateKey::from_pem(text).ok()?;
    flaw_of_label(&key, text).or_else(|| {
        (!key.algorithm()?.signs_tokens())
            .then_some("is of a kind with which Kubernetes signs no tokens")
    })
}

/// Kubernetes parses a key with which it signs as its PEM label says (client-go, `keyutil.ParsePrivateKeyPEM`).
fn flaw_of_label(key: &PrivateKey, text: &[u8]) -> Option<&'static str> {
    let own = pem::blocks(key.to_pem().as_bytes()).ok()?.pop()?;
    let is_own = |block: &pem::Block| block.tag == own.tag && block.der == own.der;
    (!pem::blocks(pem::lines_of_key(text))
        .ok()?
        .iter()
        .any(is_own))
    .then_some("has a PEM label that does not fit its content")
}

/// The file with the key pair's public key. The API server may accept further keys in other files.
fn public_path(
    reader: &Reader,
    at: &OneOrMany,
    private: &Path,
    profile: &Profile,
    facts: &Facts,
) -> Result<PathBuf, StoreError> {
    let sources = at.sources().iter();
    let mut values = sources.map(|source| source::all(source, profile, facts));
    let values = values.find(|values| !values.is_empty()).unwrap_or_default();
    let paths: Vec<PathBuf> = values.into_iter().map(|fact| path(Some(fact))).collect();
    if let (Some(own), [_, _, ..]) = (reader.key(private)?.present(), &paths[..]) {
        for at in &paths {
            let mut keys = reader.public_keys(at)?.into_iter();
            if keys.any(|key| key.digest == own.public) {
                return Ok(at.clone());
            }
        }
    }
    Ok(paths.into_iter().next().unwrap_or_default())
}

/// Identifies the node: the digest of its machine-id, or else of its hostname and its first CA's key.
fn identity(
    reader: &Reader,
    facts: &Facts,
    authorities: &[AuthorityState],
) -> Result<Digest, StoreError> {
    if let Some(machine) = machine(reader)? {
        return Ok(machine);
    }
    let name = facts.first("fact:node-name").map(|fact| fact.value.clone());
    let ca = authorities
        .first()
        .and_then(AuthorityState::cert)
        .map(Cert::public_bits);
    Ok(Digest::of(
        format!("rescue-kit node {name:?} {ca:?}").as_bytes(),
    ))
}

fn machine(reader: &Reader) -> Result<Option<Digest>, StoreError> {
    let id = reader.about_host("/etc/machine-id")?;
    // In a copied tree it can be a link to a file that a run replaces.
    let id = id.present().filter(|id| {
        let digits = id.trim_ascii_end();
        digits.len() >= 32 && digits.iter().all(u8::is_ascii_hexdigit)
    });
    Ok(id.map(|id| Digest::of(&[b"rescue-kit node ".as_slice(), id.trim_ascii_end()].concat())))
}

/// Whether a node with this id is another machine than the one with these files. A node without a machine-id cannot tell.
pub fn is_other_machine(disk: &Disk, id: Digest) -> Result<bool, StoreError> {
    Ok(machine_id(disk)?.is_some_and(|own| own != id))
}

/// The id of the node with these files, if it has a machine-id.
pub fn machine_id(disk: &Disk) -> Result<Option<Digest>, StoreError> {
    machine(&Reader::new(disk, &KnownFlags::default()))
}

fn path(fact: Option<Fact>) -> PathBuf {
    fact.map(|fact| PathBuf::from(fact.value))
        .unwrap_or_default()
}

/// The public facts of a private key.
pub fn key_facts(key: &PrivateKey) -> Result<KeyFacts, crypto::CryptoError> {
    let signer = Signer::load(key)?;
    let public = Digest::of(signer.public_bits());
    Ok(KeyFacts {
        algorithm: signer.algorithm(),
        form: key.form(),
        public,
    })
}

fn mentions_certificate(bytes: &[u8]) -> bool {
    let needle = b"-----BEGIN CERTIFICATE-----";
    bytes.windows(needle.len()).any(|window| window == needle)
}

fn place(path: &Path) -> Place {
    Place::File(path.to_path_buf())
}
