//! Defines the command line. The texts of `--help`, the completions, the man pages and the keys of answers files are made from
//! this definition.
//!
//! With `defer`, clap defines only the flags of the command that runs; all of them took a tenth of the time of `inspect`. A doc comment on a
//! struct of flags would then replace the help text of its command. `ca` and `sa` are not deferred, so that examples find their phases.

use std::path::PathBuf;

use clap::builder::FalseyValueParser;
use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::pki::digest::Digest;
use crate::plan::step::NamedRequest;

/// Brings back a Kubernetes control plane whose certificates expired, offline.
#[derive(Debug, Parser)]
#[command(
    name = "rescue-kit",
    version,
    max_term_width = 100,
    infer_subcommands = false
)]
pub struct Arguments {
    #[command(flatten, next_help_heading = "Options of every command")]
    pub global: Global,
    /// Without a command, the guided rescue starts, if there is a terminal.
    #[command(subcommand)]
    pub command: Option<Command>,
}

#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a flag of the command line"
)]
#[derive(Args, Clone, Debug)]
pub struct Global {
    /// Root directory of the node's files, such as a mounted disk or a copy; not a link
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        default_value = "/",
        env = "RESCUE_KIT_ROOT"
    )]
    pub root: PathBuf,
    /// Kubeconfig of a management cluster that has the control plane's certificates in Secrets
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "RESCUE_KIT_KUBECONFIG"
    )]
    pub kubeconfig: Option<PathBuf>,
    /// Namespace of these Secrets, and the name of the control plane if there are several
    #[arg(
        long,
        global = true,
        value_name = "NAMESPACE[/NAME]",
        env = "RESCUE_KIT_TENANT"
    )]
    pub tenant: Option<String>,
    /// Profile of the node's layout: a built-in name or a TOML file [default: detected]
    #[arg(
        long,
        global = true,
        value_name = "NAME|FILE",
        env = "RESCUE_KIT_PROFILE"
    )]
    pub profile: Option<String>,
    /// Format of the data on stdout
    #[arg(
        long,
        global = true,
        value_name = "FORM",
        default_value = "human",
        env = "RESCUE_KIT_OUTPUT"
    )]
    pub output: Output,
    /// Do not ask for confirmation
    #[arg(long, short = 'y', global = true, env = "RESCUE_KIT_YES", value_parser = FalseyValueParser::new())]
    pub yes: bool,
    /// Never ask: where a question would be needed, fail with a usage error
    #[arg(long, global = true, env = "RESCUE_KIT_NO_INPUT", value_parser = FalseyValueParser::new())]
    pub no_input: bool,
    /// Show what the command would change, and change nothing
    #[arg(long, global = true, env = "RESCUE_KIT_CHECK", value_parser = FalseyValueParser::new())]
    pub check: bool,
    /// Show each changed value, before and after
    #[arg(long, global = true, env = "RESCUE_KIT_DIFF", value_parser = FalseyValueParser::new())]
    pub diff: bool,
    /// Print only the result
    #[arg(long, short, global = true, env = "RESCUE_KIT_QUIET", value_parser = FalseyValueParser::new())]
    pub quiet: bool,
    /// Print more details
    #[arg(long, short, global = true, action = clap::ArgAction::Count)]
    pub verbose: u8,
    /// When to use colours
    #[arg(
        long,
        global = true,
        value_name = "WHEN",
        default_value = "auto",
        env = "RESCUE_KIT_COLOR"
    )]
    pub color: Color,
    /// The correct time, if the system clock is wrong
    #[arg(long, global = true, value_name = "RFC3339", env = "RESCUE_KIT_NOW")]
    pub now: Option<String>,
    /// Your name, for the audit
    #[arg(long, global = true, value_name = "NAME", env = "RESCUE_KIT_OPERATOR")]
    pub operator: Option<String>,
    /// Ticket that approves the change, for the audit
    #[arg(long, global = true, value_name = "ID", env = "RESCUE_KIT_TICKET")]
    pub ticket: Option<String>,
    /// Reason for the change, for the audit
    #[arg(long, global = true, value_name = "TEXT", env = "RESCUE_KIT_REASON")]
    pub reason: Option<String>,
    /// Format of the progress on stderr
    #[arg(long, global = true, value_name = "FORM", env = "RESCUE_KIT_PROGRESS")]
    pub progress: Option<ProgressForm>,
    /// Directory of runs, backups and audits; a relative path starts at --root
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        default_value = "var/lib/rescue-kit",
        env = "RESCUE_KIT_STATE_DIR"
    )]
    pub state_dir: PathBuf,
    /// Finish, or stop safely, within this time
    #[arg(
        long,
        global = true,
        value_name = "DURATION",
        env = "RESCUE_KIT_DEADLINE"
    )]
    pub deadline: Option<String>,
    /// TOML file with values for flags, by their long names
    #[arg(long, global = true, value_name = "FILE", env = "RESCUE_KIT_ANSWERS")]
    pub answers: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum Output {
    /// Text, 80 columns wide.
    Human,
    /// One JSON object.
    Json,
    /// One self-contained HTML page (inspect only).
    Html,
    /// Metrics for node exporter's textfile collector (inspect only).
    Prometheus,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum Color {
    /// Always.
    Always,
    /// On a terminal, unless `NO_COLOR` is set.
    Auto,
    /// Never.
    Never,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum ProgressForm {
    /// One JSON object per line.
    Json,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum Command {
    /// Show every problem of the node, root cause first
    Inspect {
        /// Report certificates that expire within this time as due [default: a third of their life, at most 30d]
        #[arg(long, value_name = "DURATION", env = "RESCUE_KIT_RENEW_BEFORE")]
        renew_before: Option<String>,
        /// Instead of this node, show all hosts of a cluster, the worst first: a folder with the output of `inspect --output
        /// json` of each, or with the reason why there is none, in HOST.json
        #[arg(long, value_name = "DIR", conflicts_with = "renew_before")]
        from: Option<PathBuf>,
        /// Also write the metrics to rescue-kit.prom in this directory of node exporter, without findings about disks
        #[arg(long, value_name = "DIR", conflicts_with = "from")]
        metrics_to: Option<PathBuf>,
    },
    /// Show every change that a rescue would make, with its reason
    Plan {
        #[command(flatten)]
        policy: PolicyArgs,
        /// Save the plan to this file, for `apply`
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
        /// Show this saved plan instead, on any machine
        #[arg(long, value_name = "FILE", conflicts_with = "out")]
        from: Option<PathBuf>,
    },
    /// Rescue the node: back up, renew, restart, verify, audit
    Run {
        #[command(flatten)]
        policy: PolicyArgs,
        #[command(flatten)]
        keeping: Keeping,
    },
    /// Apply a saved plan, unless the node has changed since
    Apply {
        /// Plan file, as `plan --out` writes it
        plan: PathBuf,
        #[command(flatten)]
        approval: ApprovalArgs,
        #[command(flatten)]
        keeping: Keeping,
    },
    /// Finish an interrupted run
    Resume {
        /// Name of the run [default: the interrupted one]
        run: Option<String>,
        /// Start a controller manager that --hold-controllers held back although some nodes do not report; it then evicts their pods
        #[arg(long, env = "RESCUE_KIT_DESPITE_NODES", value_parser = FalseyValueParser::new())]
        despite_nodes: bool,
        #[command(flatten)]
        keeping: Keeping,
    },
    /// Undo a run: restore every file as it was before
    Rollback {
        /// Name of the run [default: the newest that changed files]
        run: Option<String>,
        /// Return to certificates that have expired, although components that work now would stop
        #[arg(long, env = "RESCUE_KIT_DESPITE_EXPIRED", value_parser = FalseyValueParser::new())]
        despite_expired: bool,
        /// Also restore files that another program has changed since; copies of them stay in the directory of the run
        #[arg(long, env = "RESCUE_KIT_OVERWRITE", value_parser = FalseyValueParser::new())]
        overwrite: bool,
        #[command(flatten)]
        keeping: Keeping,
    },
    /// List runs, or delete the undo data of old ones
    #[command(subcommand)]
    Runs(Runs),
    /// Verify files, served certificates, health and API requests
    Verify {
        /// Check whether the node would start again after a power cut, without restarting anything
        #[arg(long, env = "RESCUE_KIT_COLD_START", value_parser = FalseyValueParser::new())]
        cold_start: bool,
    },
    /// Create, list, verify and restore backups
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Renew, export, create, bundle and rotate CAs
    #[command(subcommand)]
    Ca(CaCommand),
    /// Rotate the key pair that signs service-account tokens
    #[command(subcommand)]
    Sa(SaCommand),
    /// Get certificates from a CA on another machine
    #[command(subcommand)]
    Csr(Csr),
    /// Show, verify and export the audits of runs
    #[command(subcommand)]
    Audit(Audit),
    /// List, refresh and create kubeconfigs; get emergency access
    #[command(subcommand)]
    Kubeconfig(KubeconfigCommand),
    /// List, show, detect and validate profiles of node layouts
    #[command(subcommand)]
    Profile(ProfileCommand),
    /// Practise a rescue on the generated files of a control plane
    Drill(Drill),
    /// Explain the code of a finding, or an error message
    Explain {
        /// Codes such as RK0201, or the text of an error message; `-` reads it from stdin
        #[arg(required = true, value_name = "CODE|TEXT")]
        words: Vec<String>,
    },
    /// Write alert rules, timers and reminders for the next expiry
    Handover(Handover),
    /// List the pages of the runbook, or show those of one space
    Runbook {
        /// Name of the space, such as `ca`
        space: Option<String>,
    },
    /// Write a rescue kit to a USB stick, and verify it
    #[command(subcommand)]
    Kit(Kit),
    /// Print the completion script for a shell
    Completions {
        /// Name of the shell
        shell: Shell,
    },
}

#[derive(Args, Clone, Debug)]
pub struct PolicyArgs {
    #[command(flatten)]
    pub selection: Selection,
    /// Keep all CA certificates, or renew those that are due; name and key stay the same
    #[arg(
        long,
        value_name = "CHOICE",
        default_value = "keep",
        env = "RESCUE_KIT_CA"
    )]
    pub ca: CaChoice,
    /// Validity of a renewed CA [default: as long as before]
    #[arg(long, value_name = "DURATION", env = "RESCUE_KIT_CA_VALIDITY")]
    pub ca_validity: Option<String>,
    /// Directory with CA certificates that were renewed on another node, as `ca export` writes it
    #[arg(long, value_name = "DIR", env = "RESCUE_KIT_CA_FROM")]
    pub ca_from: Option<PathBuf>,
    #[command(flatten)]
    pub restarts: Restarts,
}

#[derive(Args, Clone, Debug)]
pub struct Selection {
    /// Renew certificates that expire within this time [default: a third of their life, at most 30d]
    #[arg(long, value_name = "DURATION", env = "RESCUE_KIT_RENEW_BEFORE")]
    pub renew_before: Option<String>,
    /// Renew every certificate, due or not
    #[arg(long, env = "RESCUE_KIT_ALL", value_parser = FalseyValueParser::new())]
    pub all: bool,
    /// Validity of new certificates [default: 365d]
    #[arg(long, value_name = "DURATION", env = "RESCUE_KIT_VALIDITY")]
    pub validity: Option<String>,
    /// Generate new keys, or reuse those that no other account may have exchanged
    #[arg(
        long,
        value_name = "CHOICE",
        default_value = "new",
        env = "RESCUE_KIT_KEY"
    )]
    pub key: KeyChoice,
    /// Algorithm of new keys: rsa-2048, rsa-3072, rsa-4096, ecdsa-p256, ecdsa-p384, ed25519 [default: as before]
    #[arg(long, value_name = "NAME", env = "RESCUE_KIT_KEY_ALGORITHM")]
    pub key_algorithm: Option<String>,
    /// Add an IP address or DNS name to every server certificate, or to one
    #[arg(
        long,
        value_name = "[ID=]IP|DNS",
        value_delimiter = ',',
        env = "RESCUE_KIT_SAN"
    )]
    pub san: Vec<String>,
    /// Only these certificates
    #[arg(
        long,
        value_name = "ID",
        value_delimiter = ',',
        env = "RESCUE_KIT_ONLY"
    )]
    pub only: Vec<String>,
    /// Skip these certificates
    #[arg(
        long,
        value_name = "ID",
        value_delimiter = ',',
        env = "RESCUE_KIT_SKIP"
    )]
    pub skip: Vec<String>,
    /// Take names, usages, expiry and key of a certificate from a template in cfssl's JSON format
    #[arg(
        long,
        value_name = "ID=FILE",
        env = "RESCUE_KIT_TEMPLATE",
        value_delimiter = ','
    )]
    pub template: Vec<String>,
}

#[derive(Args, Clone, Debug)]
pub struct Restarts {
    /// Which processes to restart
    #[arg(
        long,
        value_name = "WHEN",
        default_value = "auto",
        env = "RESCUE_KIT_RESTART"
    )]
    pub restart: RestartChoice,
    /// Start the controller manager only when every kubelet reports, so that it evicts no pods of nodes that start late
    #[arg(long, env = "RESCUE_KIT_HOLD_CONTROLLERS", value_parser = FalseyValueParser::new())]
    pub hold_controllers: bool,
    /// Approve the kubelet's request for a serving certificate, if the kubelet made it and it names only this node
    #[arg(long, env = "RESCUE_KIT_APPROVE_SERVING", value_parser = FalseyValueParser::new())]
    pub approve_serving: bool,
    /// Approve the request that `inspect` shows with this uid, if that node made it and it has no other names than these
    #[arg(long, value_name = "UID=NODE,IP|DNS...", value_parser = named_request)]
    pub approve_request: Vec<String>,
    /// Restart this node's etcd member although another member does not answer
    #[arg(long, env = "RESCUE_KIT_DESPITE_PEERS", value_parser = FalseyValueParser::new())]
    pub despite_peers: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum CaChoice {
    /// Change no CA certificate.
    Keep,
    /// Renew CA certificates that are due.
    Renew,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum RestartChoice {
    /// Processes that do not reload the new files by themselves.
    Auto,
    /// All processes.
    Always,
    /// No process.
    Never,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum KeyChoice {
    /// Generate new keys.
    New,
    /// Reuse old keys that can be read and match their certificates.
    Reuse,
}

// What speaks for a file that this node did not make.
#[derive(Args, Clone, Debug, Default)]
pub struct ApprovalArgs {
    /// Digest of the file, as printed when it was made; not needed for a file that the running node made
    #[arg(long, value_name = "DIGEST", value_parser = digest, env = "RESCUE_KIT_SHA256")]
    pub sha256: Option<Digest>,
    /// Refuse the file unless one of these people signed it (see ssh-keygen(1)): a plan with `ssh-keygen -Y sign -n rescue-kit`, a
    /// backup with `-n rescue-kit-backup`
    #[arg(long, value_name = "FILE", env = "RESCUE_KIT_ALLOWED_SIGNERS")]
    pub allowed_signers: Option<PathBuf>,
}

#[derive(Args, Clone, Debug, Default)]
pub struct Keeping {
    /// Write a second copy of the backup to this directory, without the keys of CAs and tokens unless it is encrypted, as it must be on a stick
    #[arg(long, value_name = "DIR", env = "RESCUE_KIT_BACKUP_TO")]
    pub backup_to: Option<PathBuf>,
    #[command(flatten)]
    pub copies: CopyArgs,
    /// Ed25519 key that signs the audit, in OpenSSH or PKCS#8 format; signs no earlier run that is kept below --root, and no run that is kept on a removable disk [default: a new key, which is not stored]
    #[arg(long, value_name = "FILE", env = "RESCUE_KIT_SIGN_KEY")]
    pub sign_key: Option<PathBuf>,
}

// What is copied, and who can read it.
#[derive(Args, Clone, Debug, Default)]
pub struct CopyArgs {
    /// Encrypt what leaves the node: a public key of age or SSH, a file with such keys, or `passphrase`
    #[arg(long, value_name = "KEY", env = "RESCUE_KIT_ENCRYPT_TO")]
    pub encrypt_to: Option<String>,
    /// File with the passphrase, such as /dev/fd/3 [default: ask]
    #[arg(long, value_name = "FILE", env = "RESCUE_KIT_PASSPHRASE_FILE")]
    pub passphrase_file: Option<PathBuf>,
    /// First copy etcd's data, too: a snapshot, or its files if etcd does not answer
    #[arg(long, env = "RESCUE_KIT_BACKUP_ETCD", value_parser = FalseyValueParser::new())]
    pub backup_etcd: bool,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum Runs {
    /// List all runs
    List,
    /// Let new runs begin although this one can neither be finished nor rolled back; its backup stays
    Abandon {
        /// Name of the run
        run: String,
    },
    /// Delete undo data and backups of finished runs; keep journals and audits
    Prune {
        /// Number of newest runs that keep undo data and backup
        #[arg(long, value_name = "N", default_value_t = 3)]
        keep: usize,
    },
}

#[derive(Debug, Subcommand)]
pub enum CaCommand {
    /// Renew CAs with their existing keys, and all other due certificates, like `run --ca renew`
    Renew {
        /// CAs to renew, due or not [default: those that are due]
        ids: Vec<String>,
        #[command(flatten)]
        policy: Box<PolicyArgs>,
        #[command(flatten)]
        keeping: Keeping,
    },
    /// Write the CA certificates to a directory, from which other nodes install them: `run --ca-from DIR`
    Export {
        /// Directory for the certificates; created if missing
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Create a new CA; no node trusts it yet
    Init(CaInit),
    /// Combine the certificates of several CAs into one trust bundle
    Bundle(CaBundle),
    /// For k3s and RKE2: write the CAs, renewed with their existing keys, for `k3s certificate rotate-ca`, and check them
    Stage {
        /// Directory for the new files; files that it has are checked, not replaced
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// For each file that you put there, its path below DIR and the digest of its original; a stick can be changed on its way
        #[arg(long, value_name = "FILE=DIGEST", value_parser = file_with_digest)]
        sha256: Vec<(PathBuf, Digest)>,
        /// Take such files without --sha256; only if they were made on this machine
        #[arg(long)]
        without_digest: bool,
    },
    /// Replace CAs with CAs that have other keys, in phases; without a phase, show this node's state
    Rotate {
        #[command(subcommand)]
        phase: Option<CaRotate>,
    },
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum CaRotate {
    /// Create the new CAs, once, in a directory to copy to every node: ID.crt, and ID.key for control planes only
    Begin(CaBegin),
    /// First, on every node: trust the new CAs in addition to the old ones
    Trust(RotateArgs),
    /// Then, on every control plane: sign with the new CAs, and reissue the certificates that the old ones signed
    Sign(RotateArgs),
    /// Last, on every node: stop trusting the old CAs
    Drop(RotateArgs),
}

#[derive(Args, Debug)]
pub struct CaBegin {
    /// CAs to replace [default: all whose keys are on control planes]
    pub ids: Vec<String>,
    /// Directory for the new files; created if missing
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
    /// Algorithm of the new keys [default: as before]
    #[arg(long, value_name = "NAME")]
    pub key_algorithm: Option<String>,
    /// Validity [default: as long as before]
    #[arg(long, value_name = "DURATION")]
    pub validity: Option<String>,
}

#[derive(Args, Debug)]
pub struct RotateArgs {
    /// Ids of CAs or key pairs [default: all that --from DIR holds; without --from, all of this node]
    pub ids: Vec<String>,
    /// Directory with the new CAs or the new key pair, named as `begin` names them
    #[arg(long, value_name = "DIR", env = "RESCUE_KIT_ROTATE_FROM")]
    pub from: Option<PathBuf>,
    /// Validity of reissued certificates [default: 365d]
    #[arg(long, value_name = "DURATION", env = "RESCUE_KIT_VALIDITY")]
    pub validity: Option<String>,
    /// For `ca rotate sign`: add an IP address or DNS name to every server certificate, or to one
    #[arg(long, value_name = "[ID=]IP|DNS", value_delimiter = ',')]
    pub san: Vec<String>,
    /// Sign with the new CA although a copy of the trust bundle in the API lacks it, or cannot be read
    #[arg(long, env = "RESCUE_KIT_DESPITE_COPIES", value_parser = FalseyValueParser::new())]
    pub despite_copies: bool,
    /// Let `ca rotate trust` install the new key, because this control plane lost the old one
    #[arg(long)]
    pub key_is_lost: bool,
    #[command(flatten)]
    pub restarts: Restarts,
    #[command(flatten)]
    pub keeping: Keeping,
}

#[derive(Debug, Subcommand)]
pub enum SaCommand {
    /// Replace the key pair, in phases; without a phase, show this node's state
    Rotate {
        #[command(subcommand)]
        phase: Option<SaRotate>,
    },
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum SaRotate {
    /// Create the new key pair, once, in a directory to copy to every control plane: sa.pub, sa.key
    Begin {
        /// Directory for the new files; created if missing
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Algorithm of the new key [default: as before]
        #[arg(long, value_name = "NAME")]
        key_algorithm: Option<String>,
    },
    /// First, on every control plane: accept tokens that either key signed
    Trust(RotateArgs),
    /// Then, on every control plane: sign tokens with the new key
    Sign(RotateArgs),
    /// Last, on every control plane: stop accepting tokens that the old key signed
    Drop(RotateArgs),
}

#[derive(Args, Debug)]
pub struct CaInit {
    /// Template with names, key and expiry of the CA, in cfssl's JSON format
    #[arg(long, value_name = "FILE")]
    pub template: PathBuf,
    /// Directory for certificate and key; created if missing
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
    /// Name of the files: NAME.crt, NAME.key
    #[arg(long, value_name = "NAME", default_value = "ca")]
    pub name: String,
    /// Validity [default: the template's, else ten years]
    #[arg(long, value_name = "DURATION")]
    pub validity: Option<String>,
}

#[derive(Args, Debug)]
pub struct CaBundle {
    /// Files with CA certificates: the primary first, then the standby
    #[arg(required = true, value_name = "FILE")]
    pub certs: Vec<PathBuf>,
    /// Write the bundle to this new file, not to stdout
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Write the manifest of a `ConfigMap` with this name
    #[arg(long, value_name = "NAME")]
    pub config_map: Option<String>,
    /// Namespace of the `ConfigMap`
    #[arg(long, value_name = "NAME", default_value = "kube-system")]
    pub namespace: String,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum BackupCommand {
    /// Create a backup and verify it
    Create {
        /// Write the backup to this directory, without the keys of CAs and tokens unless it is encrypted, as it must be on a stick [default: below the state directory]
        #[arg(long, value_name = "DIR")]
        to: Option<PathBuf>,
        #[command(flatten)]
        copies: CopyArgs,
    },
    /// List the backups of this node
    List,
    /// Check that a backup is intact
    Verify {
        /// Backup archive
        archive: PathBuf,
        /// Private key of age or SSH that decrypts it
        #[arg(long, value_name = "FILE", env = "RESCUE_KIT_IDENTITY")]
        identity: Option<PathBuf>,
        /// File with its passphrase, such as /dev/fd/3 [default: ask]
        #[arg(long, value_name = "FILE", env = "RESCUE_KIT_PASSPHRASE_FILE")]
        passphrase_file: Option<PathBuf>,
    },
    /// Restore the files of a backup, as a run that can be rolled back
    Restore {
        /// Backup archive
        archive: PathBuf,
        /// ARCHIVE is a directory with a plain copy of the files, which never left this machine
        #[arg(long, conflicts_with_all = ["sha256", "allowed_signers"])]
        plain_copy: bool,
        /// Restore only this file or directory of the node; repeatable
        #[arg(long, value_name = "PATH")]
        only_path: Vec<String>,
        /// Private key of age or SSH that decrypts it
        #[arg(long, value_name = "FILE", env = "RESCUE_KIT_IDENTITY")]
        identity: Option<PathBuf>,
        /// Restore certificates that have expired, although components that work now would stop
        #[arg(long, env = "RESCUE_KIT_DESPITE_EXPIRED", value_parser = FalseyValueParser::new())]
        despite_expired: bool,
        #[command(flatten)]
        approval: ApprovalArgs,
        #[command(flatten)]
        keeping: Keeping,
    },
}

fn file_with_digest(text: &str) -> Result<(PathBuf, Digest), String> {
    let (file, sum) = text
        .rsplit_once('=')
        .ok_or("write it as tls/client-ca.crt=DIGEST")?;
    Ok((file.into(), digest(sum)?))
}

fn digest(text: &str) -> Result<Digest, &'static str> {
    Digest::parse(text).ok_or("not 64 hexadecimal digits")
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum Csr {
    /// On the node: write a request for each due certificate to a folder; the keys stay on the node
    Generate {
        /// Folder for the requests: a new one, or one without requests; `-` prints them as one line of JSON
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        #[command(flatten)]
        selection: Selection,
    },
    /// On the machine with the CA key: sign the requests of a folder, or of each folder in it
    Sign(Sign),
    /// On the node: verify and install the signed certificates of a folder
    Install {
        /// Folder with the signed certificates; `-` reads the output of `csr sign -` from stdin
        folder: PathBuf,
        /// Only these certificates
        #[arg(
            long,
            value_name = "ID",
            value_delimiter = ',',
            env = "RESCUE_KIT_ONLY"
        )]
        only: Vec<String>,
        /// In the same run, renew other due certificates that a CA on this node can sign; a node that is down needs both
        #[arg(long, conflicts_with = "only", env = "RESCUE_KIT_WITH_DUE", value_parser = FalseyValueParser::new())]
        with_due: bool,
        #[command(flatten)]
        restarts: Restarts,
        #[command(flatten)]
        keeping: Keeping,
    },
}

#[derive(Args, Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a flag of the command line"
)]
pub struct Sign {
    /// Folder with requests, or with several such folders; `-` reads the output of `csr generate --out -` from stdin
    pub folder: PathBuf,
    /// Kubernetes name of the node that the requests must be from; of several folders, each must have such a name. Needed
    /// unless the layout is that of a control plane
    #[arg(
        long,
        value_name = "NAME",
        value_delimiter = ',',
        env = "RESCUE_KIT_NODE"
    )]
    pub node: Vec<String>,
    /// Sign all folders, which are those of control planes; with `-`: stdin is an object that you built, with the requests of each node under the name that it must have
    #[arg(long, conflicts_with = "node")]
    pub many: bool,
    /// Digests that `csr generate` printed, in the order of --node; refuses all other folders, because a stick can be changed on its way
    #[arg(long, value_name = "DIGEST", value_delimiter = ',', value_parser = digest, env = "RESCUE_KIT_SHA256")]
    pub sha256: Vec<Digest>,
    /// Sign folders on a removable disk or a share without --sha256; only if nobody else had it since the requests were made
    #[arg(long, conflicts_with = "sha256", env = "RESCUE_KIT_WITHOUT_DIGEST", value_parser = FalseyValueParser::new())]
    pub without_digest: bool,
    /// CA certificate; intermediate CAs above it may follow in the same file
    #[arg(long, value_name = "FILE", env = "RESCUE_KIT_CA_CERT")]
    pub ca_cert: PathBuf,
    /// Which CA of the layout this is, such as etcd-ca; needed for etcd machines and tenants unless it has kubeadm's name for it
    #[arg(
        long,
        value_name = "ID",
        value_delimiter = ',',
        env = "RESCUE_KIT_CA_ID"
    )]
    pub ca_id: Vec<String>,
    /// CA key, encrypted or not; `-` reads it from stdin
    #[arg(long, value_name = "FILE", env = "RESCUE_KIT_CA_KEY")]
    pub ca_key: PathBuf,
    /// File with the passphrase of the key, such as /dev/fd/3 [default: ask]
    #[arg(long, value_name = "FILE", env = "RESCUE_KIT_PASSPHRASE_FILE")]
    pub passphrase_file: Option<PathBuf>,
    /// Longest validity of a signed certificate
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "398d",
        env = "RESCUE_KIT_MAX_VALIDITY"
    )]
    pub max_validity: String,
    /// Common names, groups and alternative names that may be signed; `*` matches any text, but not for the kubelet of a worker [default: all]
    #[arg(
        long,
        value_name = "PATTERN",
        value_delimiter = ',',
        env = "RESCUE_KIT_ALLOW_NAME"
    )]
    pub allow_name: Vec<String>,
    /// User name or group that may be signed although the profile does not give it to the certificate
    #[arg(
        long,
        value_name = "NAME",
        value_delimiter = ',',
        env = "RESCUE_KIT_ALLOW_SUBJECT"
    )]
    pub allow_subject: Vec<String>,
    /// Key usage that may be signed in addition to those of the profile, such as 'client auth'
    #[arg(
        long,
        value_name = "USAGE",
        value_delimiter = ',',
        env = "RESCUE_KIT_ALLOW_USAGE"
    )]
    pub allow_usage: Vec<String>,
    /// Only these certificates
    #[arg(
        long,
        value_name = "ID",
        value_delimiter = ',',
        env = "RESCUE_KIT_ONLY"
    )]
    pub only: Vec<String>,
    /// Sign requests again that already have a certificate
    #[arg(long, env = "RESCUE_KIT_AGAIN", value_parser = FalseyValueParser::new())]
    pub again: bool,
    /// Sign the accepted requests of a folder although others in it are refused
    #[arg(long, env = "RESCUE_KIT_PARTIAL", value_parser = FalseyValueParser::new())]
    pub partial: bool,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum Audit {
    /// Show what a run did
    Show {
        /// Name of the run [default: the newest]
        run: Option<String>,
    },
    /// Verify an audit tarball: checksums, signature, timeline
    Verify {
        /// Audit tarball
        tarball: PathBuf,
        /// Public key (PEM) of the expected signer
        #[arg(long, value_name = "FILE", env = "RESCUE_KIT_SIGNER")]
        signer: Option<PathBuf>,
    },
    /// Print the report of a run as HTML
    Report {
        /// Name of the run [default: the newest]
        run: Option<String>,
    },
    /// Rebuild the audit tarball of a run; without a new key, it is identical to the old one
    Pack {
        /// Name of the run [default: the newest]
        run: Option<String>,
        /// Ed25519 key that signs the audit; refused if the runs are kept below --root
        #[arg(long, value_name = "FILE", env = "RESCUE_KIT_SIGN_KEY")]
        sign_key: Option<PathBuf>,
    },
    /// Print the ledger of all runs
    Export {
        /// Format of the ledger
        #[arg(long, value_name = "FORMAT", default_value = "csv")]
        format: LedgerFormat,
    },
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum LedgerFormat {
    /// Comma-separated values (RFC 4180).
    Csv,
    /// JSON array of objects.
    Json,
    /// SQL statements that create and fill a table.
    Sql,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum KubeconfigCommand {
    /// Show user, groups, expiry and server of every kubeconfig, and whether the API server accepts it
    List {
        /// More kubeconfigs to show
        files: Vec<PathBuf>,
    },
    /// Update the copies of the administrator's kubeconfig in the homes of root and the sudo user
    Refresh {
        /// Update the copy of this user, too
        #[arg(
            long = "for",
            value_name = "USER",
            value_delimiter = ',',
            env = "RESCUE_KIT_FOR"
        )]
        users: Vec<String>,
        /// Make these users administrators again although a former CA signed their copies
        #[arg(long, requires = "users", env = "RESCUE_KIT_READMIT")]
        readmit: bool,
        #[command(flatten)]
        calendar: Calendar,
    },
    /// Create a kubeconfig for a user, signed by the node's CA
    User(UserArgs),
    /// Get access to a healthy cluster for one hour at most, if every administrator's kubeconfig has expired
    BreakGlass(BreakGlassArgs),
}

#[derive(Args, Clone, Debug)]
pub struct Calendar {
    /// Write a calendar entry (iCalendar) for the new expiry date to this new file
    #[arg(long, value_name = "FILE", env = "RESCUE_KIT_ICS")]
    pub ics: Option<PathBuf>,
}

#[derive(Args, Clone, Debug)]
pub struct UserArgs {
    /// Name of the user
    #[arg(
        long,
        value_name = "CN",
        default_value = "kubernetes-admin",
        env = "RESCUE_KIT_CLIENT_NAME"
    )]
    pub client_name: String,
    /// Group of the user [default: the groups that kubeadm gives to its own users; none for other users]
    #[arg(long, value_name = "O", value_delimiter = ',', env = "RESCUE_KIT_ORG")]
    pub org: Vec<String>,
    /// Validity; never longer than the CA's
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "365d",
        env = "RESCUE_KIT_VALIDITY"
    )]
    pub validity: String,
    /// Write the kubeconfig to this new file, readable by its owner only, not to stdout
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    #[command(flatten)]
    pub calendar: Calendar,
}

#[derive(Args, Clone, Debug)]
pub struct BreakGlassArgs {
    /// Cluster role of the access
    #[arg(
        long,
        value_name = "NAME",
        default_value = "view",
        env = "RESCUE_KIT_ROLE"
    )]
    pub role: String,
    /// Validity, one hour at most
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    pub validity: String,
    /// Create the access with this kubeconfig, not with the CA key
    #[arg(long, value_name = "KUBECONFIG", env = "RESCUE_KIT_WITH")]
    pub with: Option<PathBuf>,
    /// Store the token in a Secret; it stays valid until it is revoked
    #[arg(long)]
    pub token_secret: bool,
    /// Print a manifest for another administrator to apply, and change nothing
    #[arg(long, conflicts_with_all = ["mint_token", "revoke"])]
    pub print: bool,
    /// Last resort: sign a token for an existing service account with the cluster's service-account key
    #[arg(long, requires = "service_account", conflicts_with_all = ["with", "token_secret", "revoke"])]
    pub mint_token: bool,
    /// Service account of the token
    #[arg(long, value_name = "NAMESPACE/NAME", requires = "mint_token")]
    pub service_account: Option<String>,
    /// Uid of the service account [default: read from etcd]
    #[arg(long, value_name = "UID", requires = "mint_token")]
    pub uid: Option<String>,
    /// Write the kubeconfig to this new file, readable by its owner only [default: a file in the run's directory]
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Revoke the access that this run created, or without RUN that of every run
    #[arg(long, value_name = "RUN", num_args = 0..=1, default_missing_value = "")]
    pub revoke: Option<String>,
    #[command(flatten)]
    pub calendar: Calendar,
    /// Ed25519 key that signs the audit, in OpenSSH or PKCS#8 format; signs no earlier run that is kept below --root, and no run that is kept on a removable disk [default: a new key, which is not stored]
    #[arg(long, value_name = "FILE", env = "RESCUE_KIT_SIGN_KEY")]
    pub sign_key: Option<PathBuf>,
}

#[derive(Args, Clone, Debug)]
pub struct Handover {
    /// Directory for the files; created if missing [default: print the calendar]
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Write only these parts [default: all that fit the layout]
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    pub only: Vec<HandoverPart>,
    /// Path of the rescue-kit binary on the node
    #[arg(
        long,
        value_name = "FILE",
        default_value = "/usr/local/sbin/rescue-kit",
        env = "RESCUE_KIT_BINARY"
    )]
    pub binary: String,
    /// Directory of node exporter's textfile collector
    #[arg(
        long,
        value_name = "DIR",
        default_value = "/var/lib/prometheus/node-exporter",
        env = "RESCUE_KIT_TEXTFILES"
    )]
    pub textfiles: String,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum HandoverPart {
    /// Alert rules for Prometheus, with tests
    Alerts,
    /// All expiry dates, on one page
    Calendar,
    /// Manifests for cert-manager
    CertManager,
    /// Calendar entries with alarms
    Ics,
    /// Settings for kubeadm and Cluster API
    Kubeadm,
    /// Timer that renews certificates, except CAs
    Renewal,
    /// Timer that updates the metrics
    Timer,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum ProfileCommand {
    /// List the built-in profiles
    List,
    /// Print a built-in profile
    Show {
        /// Name of the profile
        name: String,
    },
    /// Show which profile matches the node's files, and why
    Detect,
    /// Check a profile file
    Validate {
        /// The TOML file
        file: PathBuf,
    },
}

#[derive(Args, Debug)]
pub struct Drill {
    /// What is broken
    #[arg(long, value_name = "NAME", default_value = "leaves-expired")]
    pub scenario: String,
    /// Rescue the files yourself, with the questions of the guided rescue
    #[arg(long, conflicts_with = "list")]
    pub guided: bool,
    /// List the scenarios
    #[arg(long)]
    pub list: bool,
    /// Where the files are made; it must not exist or be empty [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Keep the files
    #[arg(long)]
    pub keep: bool,
    /// Algorithm of the keys
    #[arg(long, value_name = "NAME", default_value = "ecdsa-p256")]
    pub key_algorithm: String,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum Kit {
    /// Write binary, manual, runbook, profiles, templates, scripts, Ansible collection, checksums and signature to a directory
    Build(KitBuild),
    /// Verify a kit: checksums, missing files, signature; list other files
    Verify {
        /// Directory of the kit [default: the directory of this binary]
        dir: Option<PathBuf>,
        /// Public key (PEM or OpenSSH) of the expected signer [default: the kit's own key, which proves no origin]
        #[arg(long, value_name = "FILE", env = "RESCUE_KIT_SIGNER")]
        signer: Option<PathBuf>,
    },
}

#[derive(Args, Debug)]
pub struct KitBuild {
    /// Directory of the kit: a new or an empty one
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
    /// Binary for the kit, such as one for another architecture [default: this one]
    #[arg(long, value_name = "FILE")]
    pub binary: Option<PathBuf>,
    /// Ed25519 key that signs the checksums, in OpenSSH or PKCS#8 format [default: no signature]
    #[arg(long, value_name = "FILE", env = "RESCUE_KIT_SIGN_KEY")]
    pub sign_key: Option<PathBuf>,
    /// Take the binary although it needs shared libraries: the nodes must have the same ones
    #[arg(long, env = "RESCUE_KIT_DESPITE_LIBRARIES", value_parser = FalseyValueParser::new())]
    pub despite_libraries: bool,
    /// Replace an existing kit, complete or not; other files stay
    #[arg(long, env = "RESCUE_KIT_AGAIN", value_parser = FalseyValueParser::new())]
    pub again: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum Shell {
    /// bash.
    Bash,
    /// fish.
    Fish,
    /// zsh.
    Zsh,
}

fn named_request(text: &str) -> Result<String, &'static str> {
    let named = NamedRequest::parse(text).map(|_| text.to_owned());
    named.ok_or("give the uid, the node and all of its names, such as UID=w1,192.0.2.21")
}
