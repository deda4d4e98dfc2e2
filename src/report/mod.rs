//! Renders inventories, plans and runs as text, HTML, metrics, calendars and audits.

pub mod audit;
pub mod fleet;
pub mod guide;
pub mod handover;
pub mod hint;
pub mod html;
pub mod ics;
pub mod kubeconfigs;
pub mod ledger;
pub mod prometheus;
pub mod rotation;
pub mod text;
pub mod verdict;
