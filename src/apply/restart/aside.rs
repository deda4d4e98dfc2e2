//! Hides manifests of static pods: the kubelet ignores files whose names begin with a dot (kubernetes/kubernetes,
//! pkg/kubelet/config/file.go), so it does not start the pod, even after a crash of this program.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::apply::journal::Converged;
use crate::apply::restart::control::millis;
use crate::apply::restart::wait::{Wait, Waited};
use crate::apply::restart::{ANSWER, ConvergeError, GateError, ProcessController, TICK, control};
use crate::host::clock::wait_for;
use crate::host::fs::{StoreError, Times};
use crate::node::location::{Blob, Meta, Observed, Place, Version};
use crate::node::profile::Consumer;
use crate::node::static_pod::hidden;
use crate::observe::clients::with_causes;
use crate::observe::live::{cluster, ports};
use crate::pki::name::Shown as _;
use crate::plan::step::Proof;

/// How long a pod may take to stop after its manifest was hidden: the kubelet lists the directory every twenty seconds.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the kubelets' leases are checked.
const INTERVAL: Duration = Duration::from_millis(500);
/// The name of the incomplete file.
const TEMP: &str = ".rescue-kit-aside.new";

impl ProcessController<'_> {
    /// Hides a static pod's manifest, so that the kubelet does not start the pod. May be repeated.
    pub(super) fn set_aside(&self, consumer: &Consumer) -> Result<Converged, ConvergeError> {
        let manifest = self.manifest(consumer)?;
        let moved = self.rename(&manifest, &hidden(&manifest));
        moved.map_err(|error| control("hold", &consumer.id, with_causes(&error)))?;
        let seen = vec![format!("{} is set aside", manifest.shown())];
        Ok(Converged {
            seen,
            ..Converged::default()
        })
    }

    /// Restores a hidden manifest, so that the kubelet starts the pod. May be repeated.
    pub(super) fn put_back(&self, consumer: &Consumer) -> Result<Converged, ConvergeError> {
        let manifest = self.manifest(consumer)?;
        let moved = self.rename(&hidden(&manifest), &manifest);
        moved.map_err(|error| control("release", &consumer.id, with_causes(&error)))?;
        let seen = vec![format!("{} is back", manifest.shown())];
        Ok(Converged {
            seen,
            ..Converged::default()
        })
    }

    /// Stops a static pod without the container runtime: hides its manifest, waits until its ports are closed and restores the
    /// manifest.
    ///
    /// Returns whether the pod stopped. A kubelet that has not reached the API server since it started stops no pods.
    pub(super) fn cycle_manifest(&self, consumer: &Consumer) -> Result<bool, ConvergeError> {
        self.set_aside(consumer)?;
        let silent = wait_for(self.until(STOP_TIMEOUT), TICK, || {
            (consumer.serves.is_empty() || self.is_silent(consumer)).then_some(())
        });
        self.put_back(consumer)?;
        Ok(silent.is_some())
    }

    /// Whether a pod has a manifest, and keeps its image while that is hidden.
    pub(super) fn may_hide(&self, consumer: &Consumer) -> bool {
        let mut live = self.inventory.live.iter();
        self.manifest(consumer).is_ok() && live.all(|live| live.low_disk.is_none())
    }

    /// Whether a component has ports, and all are closed.
    pub(super) fn is_silent(&self, consumer: &Consumer) -> bool {
        let all = self.inventory.live.iter().flat_map(|live| &live.ports);
        let mut own = all.filter(|port| port.consumer == consumer.id).peekable();
        own.peek().is_some()
            && own.all(|port| ports::served(port.at, None, ANSWER) == Observed::Absent)
    }

    /// Waits until the kubelets of all nodes report.
    pub(super) fn nodes(&self, proof: &Proof) -> Result<Converged, ConvergeError> {
        let watch = Instant::now();
        if self.local.get() {
            let why = "could not wait for the kubelets, because etcd has no quorum: the controller manager is not held back";
            return Ok(Converged {
                seen: vec![why.to_owned()],
                local: true,
                ..Converged::default()
            });
        }
        if self.despite_nodes {
            return Ok(Converged {
                seen: vec!["did not wait for the kubelets: --despite-nodes".to_owned()],
                ..Converged::default()
            });
        }
        let wait = Wait {
            who: "the kubelets of all nodes",
            consumer: None,
            by: self.until(Duration::from_secs(proof.within.into())),
            every: INTERVAL,
        };
        let all = self.wait(&wait, || {
            let leases = self
                .access()
                .kube(ANSWER)?
                .leases_in_pages("kube-node-lease")?;
            match cluster::silent(&leases, crate::host::clock::system_now()) {
                silent if silent.is_empty() => Ok(()),
                silent => Err(GateError::SilentNodes(silent)),
            }
        });
        let all = all.map_err(|why| why.of(wait.who))?;
        Ok(Converged {
            seen: vec![match all {
                Waited::Passed(()) => "every kubelet reports".to_owned(),
                Waited::Unseen(why) => why,
            }],
            took_ms: millis(watch),
            ..Converged::default()
        })
    }

    pub(super) fn manifest(&self, consumer: &Consumer) -> Result<PathBuf, ConvergeError> {
        let component = self.profile.component.get(&consumer.id);
        let path = component.and_then(|component| component.manifest.as_deref());
        path.map(PathBuf::from)
            .ok_or_else(|| control("hold", &consumer.id, "the profile names no manifest"))
    }

    /// Copies the file to its new name before removing the old one, so that a crash loses neither.
    fn rename(&self, from: &Path, to: &Path) -> Result<(), StoreError> {
        let (from, to) = (
            Place::File(from.to_path_buf()),
            Place::File(to.to_path_buf()),
        );
        let Observed::Present((version, blob)) = self.disk.read(&from)? else {
            return Ok(());
        };
        let meta = &version.meta;
        let there = self.disk.read(&to)?.map(|(version, _)| version);
        self.swap(&to, &there, Some(&blob), meta)?;
        self.swap(&from, &Observed::Present(version.clone()), None, meta)
    }

    fn swap(
        &self,
        at: &Place,
        seen: &Observed<Version>,
        new: Option<&Blob>,
        meta: &Meta,
    ) -> Result<(), StoreError> {
        let swapped = self.disk.swap(at, seen, new, meta, Times::Restore, TEMP);
        swapped.map(|_| ())
    }
}
