//! Reads the certificate and the key of the CA that signs, and decrypts the key in memory.

use std::path::Path;

use zeroize::Zeroizing;

use crate::cli::args::Sign;
use crate::cli::config;
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::exit::Exit;
use crate::cli::{secret, terminal};
use crate::pki::cert::Cert;
use crate::pki::crypto;
use crate::pki::issue::Authority;
use crate::pki::key::PrivateKey;
use crate::pki::name::{Shown as _, quoted_path};
use crate::pki::pem;
use crate::pki::san::San;
use crate::plan::csr_folder::terms::ApiServerNames;

pub(super) fn authority(context: &Context, args: &Sign) -> Result<Authority, Failure> {
    let unusable = |error: &dyn std::error::Error, hint: &str| {
        let text = format!("{} {error}", args.ca_cert.shown());
        Failure::new(Exit::Refused, text, hint)
    };
    secret::refuse_key_as_path(&args.ca_key)?;
    secret::refuse_key_as_path(&args.ca_cert)?;
    refuse_link_out_of_tree(&args.ca_key)?;
    let text = config::bounded(&args.ca_cert, 1 << 20)?;
    let certs = Cert::all_from_pem(&text)
        .map_err(|error| unusable(&error, "name the CA's certificate in PEM: --ca-cert FILE"))?;
    config::refuse_crowded(&args.ca_cert, &certs)?;
    // It may have come on the stick, and its dates and key identifier go into the new certificates.
    let is_changed = |cert: &Cert| {
        let mut issuers = certs
            .iter()
            .filter(|ca| ca.subject == cert.issuer)
            .peekable();
        issuers.peek().is_some() && !issuers.any(|ca| crypto::has_signed_ca(ca, cert))
    };
    if certs.iter().any(is_changed) {
        let text = format!("{} was changed after it was signed", args.ca_cert.shown());
        return Err(Failure::new(
            Exit::Refused,
            text,
            "name the CA's own copy: --ca-cert FILE",
        ));
    }
    let key = key(context, args)?;
    let mut secrets = args.passphrase_file.iter().chain([&args.ca_key]);
    if secrets.any(|path| secret::takes_stdin(path)) {
        // Else nobody would be asked before the requests are signed.
        terminal::reopen_stdin().map_err(|error| {
            let text = format!("cannot read from /dev/tty: {error}");
            Failure::new(Exit::Refused, text, "repeat the command")
        })?;
    }
    // Without its causes: a changed encrypted key can put parts of itself into the name of its algorithm.
    Authority::among(&certs, &key).map_err(|error| {
        Failure::new(
            Exit::Refused,
            error.to_string(),
            "name the certificate and the key of one CA: --ca-cert, --ca-key",
        )
    })
}

/// The names in the certificate that this CA gave the API server. On a control plane, it lies beside that of the CA; elsewhere there are none.
pub(super) fn names_of_api_server(path: &Path, ca: &Cert) -> ApiServerNames {
    let path = path.with_file_name("apiserver.crt");
    let text = config::bounded(&path, 1 << 20).ok();
    let certs = text
        .and_then(|text| Cert::all_from_pem(&text).ok())
        .unwrap_or_default();
    let own = certs
        .first()
        .filter(|cert| crypto::verify(cert, ca).is_ok());
    let known = own.map(|cert| cert.sans.clone()).unwrap_or_default();
    // A worker's own certificate lacks this name. An earlier certificate of the API server may lack other names, but no worker has its key.
    let is_complete = known.contains(&San::Dns("kubernetes.default.svc".to_owned()))
        && own.is_some_and(|cert| is_key_of(&path.with_extension("key"), cert));
    ApiServerNames { known, is_complete }
}

fn is_key_of(path: &Path, cert: &Cert) -> bool {
    let text = config::bounded(path, 1 << 20).map(Zeroizing::new);
    // In a copy of a stick, a link could lead to the key on this machine.
    !path.is_symlink() && text.is_ok_and(|text| crypto::is_key_of(&text, cert))
}

/// In `/mnt/disk/etc/...`, a link of that node could lead to the CA of this machine.
fn refuse_link_out_of_tree(path: &Path) -> Result<(), Failure> {
    config::links::refuse_too_deep(path)?;
    let (Ok(at), Ok(real)) = (std::path::absolute(path), path.canonicalize()) else {
        return Ok(());
    };
    let tops = at
        .ancestors()
        .filter(|part| part.ends_with("etc") || part.ends_with("var"));
    let mut roots = tops.filter_map(|top| top.parent()?.canonicalize().ok());
    let Some(root) = roots.find(|root| !real.starts_with(root)) else {
        return Ok(());
    };
    let text = format!("{} leads out of {} by a link", path.shown(), root.shown());
    Err(Failure::new(
        Exit::Refused,
        text,
        "name the key by a path without that link: --ca-key FILE",
    ))
}

fn key(context: &Context, args: &Sign) -> Result<PrivateKey, Failure> {
    let path = &args.ca_key;
    let refuse = |why: String, hint: &str| {
        Failure::new(Exit::Refused, format!("{} {why}", path.shown()), hint)
    };
    // Only the certificate shows that nobody exchanged the encrypted keys of two CAs.
    if secret::is_open(path) {
        config::refuse_foreign(&args.ca_cert)?;
    }
    let text = secret::read(context, path)?;
    if text.starts_with(b"age-encryption.org/")
        || text.starts_with(b"-----BEGIN AGE ENCRYPTED FILE")
    {
        let hint = format!(
            "age -d {} | rescue-kit csr sign --ca-key - ...",
            quoted_path(path)
        );
        return Err(refuse("is encrypted with age".to_owned(), &hint));
    }
    let hint = "name the CA's key in PEM: --ca-key FILE";
    let blocks = pem::blocks_with_key(&text).map_err(|error| refuse(error.to_string(), hint))?;
    let Some(sealed) = blocks
        .iter()
        .find(|block| block.tag == "ENCRYPTED PRIVATE KEY")
    else {
        secret::warn_if_exposed(path, "the CA's key")?;
        return PrivateKey::from_blocks(&blocks).map_err(|error| {
            let hint = format!(
                "openssl pkey -in {} | rescue-kit csr sign --ca-key - ...",
                quoted_path(path)
            );
            refuse(error.to_string(), &hint)
        });
    };
    // PKCS#8 does not notice changes. Whoever can change both files can have parts of the key compared with keys that he knows.
    config::refuse_foreign(&args.ca_cert)?;
    let of = path.shown();
    let passphrase = secret::passphrase(context, args.passphrase_file.as_deref(), &of)?;
    crypto::unseal(&sealed.der, passphrase.as_bytes()).map_err(|error| {
        let hint = match error {
            crypto::SealError::Passphrase => "try again".to_owned(),
            _ => format!(
                "openssl pkey -in {} | rescue-kit csr sign --ca-key - ...",
                quoted_path(path)
            ),
        };
        refuse(error.to_string(), &hint)
    })
}
