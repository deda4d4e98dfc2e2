//! Reads and changes this machine, one facility a module.

pub mod archive;
pub mod clock;
pub mod command;
pub mod cri;
pub mod encryption;
pub mod etcd;
pub mod fs;
pub mod https;
pub mod journal_file;
pub mod kube;
pub mod kubelet;
pub mod listener;
pub mod parallel;
pub mod process_log;
pub mod removable;
pub mod systemd;
pub mod tls;
