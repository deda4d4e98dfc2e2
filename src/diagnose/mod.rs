//! Finds out what is broken, and the first cause, from an inventory alone.
//!
//! A new finding needs a [`finding::Code`], a rule that returns it (a [`defect::Defect`] for a fault of a certificate, an
//! `ObstacleKind` for what keeps a process from starting), a [`remedy::Remedy`], a page in the top-level folder `runbook/` and
//! a recorded inventory that shows it. [`finding::findings`] calls the rules; `ops::inspect` adds what earlier runs left open.

pub mod ca_generations;
pub mod clock_check;
pub mod defect;
pub mod finding;
pub mod fleet;
pub mod listing;
pub mod not_reloaded;
pub mod quorum;
pub mod remedy;
pub mod runbook;
