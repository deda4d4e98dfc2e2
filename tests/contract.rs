//! The command-line contract: exit codes, streams, JSON, flags and the sources of their values.

mod approval;
mod ask;
mod backup;
mod check;
mod drill;
mod encrypted;
mod exits;
mod kubelet;
mod links;
mod policy;
mod rescue;
mod settings;
mod sticks;
