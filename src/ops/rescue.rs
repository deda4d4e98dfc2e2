//! Runs a plan from backup to audit report; finishes or rolls back a run that stopped.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::apply::backup::{AuthorityKeys, Backup};
use crate::apply::journal::{self, Body, Converged, Copied, Direction, Meter, RunEnd};
use crate::apply::restart::ProcessController;
use crate::apply::run_dir::{self, Run};
use crate::apply::{self, ApplyContext, ApplyError, Event};
use crate::diagnose::defect::RenewBefore;
use crate::diagnose::finding::{self, Finding};
use crate::diagnose::remedy::Remedy;
use crate::host::clock::{self};
use crate::host::fs::StoreError;
use crate::node::inventory::{ClockFacts, CredentialState, Inventory, Scope};
use crate::node::kubeconfig::KUBECTL;
use crate::node::live_state::{Check, CheckKind, Outcome};
use crate::node::location::Place;
use crate::node::profile::{Profile, Role};
use crate::node::temporary_access::Kind;
use crate::observe::Depth;
use crate::observe::clients::Access;
use crate::observe::live::copies;
use crate::observe::live::obstacles;
use crate::ops::failure::RescueError;
use crate::ops::origin;
use crate::ops::outage;
use crate::ops::preparation;
use crate::ops::run_options::RunOptions;
use crate::ops::runs;
use crate::ops::target::Target;
use crate::pki::utc::Utc;
use crate::plan::check;
use crate::plan::diff::{self, Diff};
use crate::plan::rotation::{Phase, Rotation};
use crate::plan::step::{Recipe, Remaining, Stage, StepId};
use crate::plan::{self, Plan, Policy};
use crate::report::audit::{self, Written};
use crate::verify::downtime;
use crate::verify::verdict::{Concern, Verdict, judge_run};
use crate::verify::{self, Verification};

/// The timeout of one request.
const REQUEST: Duration = Duration::from_secs(5);
/// How long a controller may take to update its copies of the CAs, also if another instance must first take over.
const COPIED: Duration = Duration::from_secs(20);

/// The result of a finished or rolled-back run.
pub struct Done {
    pub run: String,
    pub path: PathBuf,
    pub plan: Plan,
    pub end: RunEnd,
    /// The inventory after the run.
    pub after: Inventory,
    pub verification: Verification,
    /// Whether the node works now.
    pub verdict: Verdict,
    /// Whether the run can be rolled back without stopping what works.
    pub may_undo: bool,
    /// False if the run was rolled back, and what worked before it does not work again.
    pub is_recovered: bool,
    /// The differences between the inventories before and after.
    pub diff: Diff,
    pub audit: Written,
    /// What the run wrote to other places.
    pub copies: Vec<Copied>,
    /// The API server's downtime; `None` if the node does not run.
    pub meter: Option<Meter>,
    /// The restarted or checked components, by id, with the observations.
    pub converged: Vec<(String, Converged)>,
    /// The duration in milliseconds.
    pub elapsed_ms: u64,
}

impl Done {
    /// What the operator must still do on this node, then on others.
    pub fn next(&self) -> Vec<Remaining> {
        let mut next = self.plan.remaining.clone();
        let members = self.after.live.iter().flat_map(|live| &live.members);
        for member in members.filter(|member| !member.here) {
            if let Outcome::Fail(why) = &member.state {
                let at = member
                    .peer
                    .map_or(String::new(), |at| format!(" ({})", at.ip()));
                next.push(Remaining {
                    consumer: format!("{}{at}", member.name),
                    command: Some("rescue-kit run".to_owned()),
                    why: format!("the etcd member there {why}"),
                });
            }
        }
        next
    }
}

/// Refuses a run that gave access: it has no steps to finish or roll back.
fn refuse_access(run: &Run, name: &str) -> Result<(), RescueError> {
    if run.plan.purpose != plan::Purpose::Access {
        return Ok(());
    }
    let remedy = match journal::standing(run.records()) {
        None => Remedy::from("nothing is left of it: rescue-kit runs list"),
        Some(given) if given.grant.kind == Kind::User => Remedy::from(format!(
            "Kubernetes cannot revoke a client certificate; delete its role bindings: \
             {KUBECTL} get clusterrolebindings,rolebindings -A -o wide",
        )),
        Some(_) => Remedy::Revoke(name.to_owned()),
    };
    Err(RescueError::Access {
        run: name.to_owned(),
        remedy: Box::new(remedy),
    })
}

/// The journal record of an operator who resumes or rolls back a run.
fn resume_record(goal: Direction, options: &RunOptions) -> Body {
    Body::Resume {
        goal,
        operator: Some(options.metadata.operator.clone()),
    }
}

/// Adds how the copies of the CAs in API objects are, if the API server runs or they `must_be_seen`: who has no copy of a new CA
/// refuses what it signs. Waits for those that a controller is updating.
fn add_copies(target: &Target, inventory: &mut Inventory, must_be_seen: bool) {
    let access = Access {
        disk: &target.disk,
        profile: &target.profile,
        inventory,
    };
    let Ok(kube) = access.kube(REQUEST) else {
        return;
    };
    // Before Kubernetes 1.28, the API does not have this question.
    if let Some(error) = kube
        .who_am_i()
        .err()
        .filter(|error| error.code() != Some(404))
    {
        let server = target.profile.with_role(Role::ApiServer);
        if let Some((live, server)) = inventory.live.as_mut().zip(server)
            && (must_be_seen || live.identity(&server.id).is_some())
        {
            let why = format!("cannot be read: {error}");
            live.health
                .push(Check::unchecked(CheckKind::Copy, "CAs in the API", why));
        }
        return;
    }
    let found = clock::retry(Instant::now() + COPIED, COPIED / 10, || {
        let mut found = Vec::new();
        copies::look(&access, &kube, &mut found);
        let is_right = found.iter().all(|check| check.outcome == Outcome::Pass);
        if is_right { Ok(found) } else { Err(found) }
    });
    if let Some(live) = &mut inventory.live {
        live.health.extend(found.unwrap_or_else(|found| found));
    }
}

/// Observes the node, makes a plan, and checks the plan with independent rules.
pub fn plan(target: &Target, policy: &Policy) -> Result<(Inventory, Plan), RescueError> {
    let mut inventory = target.observe(false, Depth::Running)?;
    let rotation = policy.rotation.as_ref();
    let asks_copies = |rotation: &Rotation| {
        let is_signing = rotation.phase == Phase::Sign && !rotation.authorities.is_empty();
        is_signing && !rotation.despite_copies
    };
    if rotation.is_some_and(asks_copies) {
        add_copies(target, &mut inventory, false);
    }
    // During a rotation, the inventory has them already.
    if rotation.is_some() && !inventory.may_be_rotating() {
        inventory.add_rotations(&runs::rotations(target));
    }
    origin::refuse_changed_authorities(target, &inventory, policy)?;
    let mut plan = plan::plan(&inventory, &target.profile, policy)?;
    // The same phase may have changed the files earlier, when it could not change the API.
    let publishes = |rotation: &Rotation| {
        rotation.phase != Phase::Sign
            && !rotation.authorities.is_empty()
            && !rotation.despite_copies
    };
    if rotation.is_some_and(publishes) && plan.phases.commit.is_empty() && inventory.live.is_some()
    {
        let drops = rotation.is_some_and(Rotation::drops_copies);
        add_copies(target, &mut inventory, drops);
        plan = plan::plan(&inventory, &target.profile, policy)?;
    }
    match check::violations(&plan, &inventory) {
        broken if broken.is_empty() => Ok((inventory, plan)),
        broken => Err(RescueError::Bug(broken)),
    }
}

/// Checks that a saved plan fits the node's present state. Returns the inventory, and the plan that this node makes itself from the same
/// flags: anybody may have edited the saved one, which could name any key, file or command.
pub fn check_saved_plan(target: &Target, plan: &Plan) -> Result<(Inventory, Plan), RescueError> {
    let inventory = target.observe(false, Depth::Running)?;
    if plan.node.id != inventory.node.id
        || plan.node.name.as_ref().map(|name| &*name.value) != inventory.node_name()
    {
        let name = plan
            .node
            .name
            .as_ref()
            .map_or("another node", |name| &name.value);
        return Err(RescueError::Stale(format!(
            "the plan was made for {name}, not for this node"
        )));
    }
    if plan.from_copy && target.disk.is_live() {
        let why = "the plan was made from a copy of the files, so it would restart no process";
        return Err(RescueError::Stale(why.to_owned()));
    }
    let digest = inventory.digest(target.profile.digest());
    if plan.inventory != digest {
        let why =
            "the plan was made from other files, another profile or another version of this tool";
        return Err(RescueError::Stale(why.to_owned()));
    }
    if plan
        .phases
        .stage
        .iter()
        .any(|one| is_late(one, inventory.at))
    {
        return Err(RescueError::Stale(format!(
            "the plan is of {}, and its certificates would be due at once",
            plan.at
        )));
    }
    let why = match plan.purpose {
        plan::Purpose::Rescue => None,
        plan::Purpose::Restore(_) => {
            Some("the plan restores a backup; use: rescue-kit backup restore")
        },
        plan::Purpose::Access => {
            Some("the plan gives temporary access and changes no file of the node")
        },
    };
    if let Some(why) = why {
        return Err(RescueError::Stale(why.to_owned()));
    }
    let broken = check::violations(plan, &inventory);
    if !broken.is_empty() {
        return Err(RescueError::Stale(broken.join("; ")));
    }
    let own = plan_again(target, &inventory, plan)?;
    if check::changes(&own) != check::changes(plan) {
        let why = "the plan changes other things than this node plans for the same flags";
        return Err(RescueError::Stale(why.to_owned()));
    }
    Ok((inventory, own))
}

/// Whether a certificate that is valid from the time of its plan would have to be renewed at once.
fn is_late(stage: &Stage, now: Utc) -> bool {
    let Recipe {
        given,
        not_before,
        not_after,
        ..
    } = &stage.recipe;
    let life = not_after.since(*not_before);
    given.is_empty() && not_after.since(now) < RenewBefore::USUAL.seconds(life)
}

/// Plans what a saved plan asks for, as of the time when it was made.
fn plan_again(target: &Target, inventory: &Inventory, saved: &Plan) -> Result<Plan, RescueError> {
    let mut policy = saved.policy.clone();
    // Only the certificates of CAs can be given for a plan that is saved.
    policy
        .given
        .retain(|id, _| inventory.authority(id).is_some());
    let then = Inventory {
        at: saved.at,
        // The clock was judged then.
        clock: ClockFacts {
            system: saved.at,
            stated: Some(saved.at),
            ..inventory.clock.clone()
        },
        ..inventory.clone()
    };
    origin::refuse_changed_authorities(target, &then, &policy)?;
    Ok(plan::plan(&then, &target.profile, &policy)?)
}

/// Refuses to back up files that another account has chosen: a restore would write there.
pub(super) fn refuse_changeable(inventory: &Inventory) -> Result<(), RescueError> {
    match finding::changeable(inventory) {
        refusals if refusals.is_empty() => Ok(()),
        refusals => Err(RescueError::Refused(refusals)),
    }
}

/// Refuses if an earlier run stopped half-way.
pub fn refuse_unfinished(target: &Target) -> Result<(), RescueError> {
    let Some(name) = runs::unfinished_run(target)? else {
        return Ok(());
    };
    let run = runs::open_run(target, &name)?;
    let remedy = Box::new(outage::way_on(&name, &run, &target.disk, target.look.now));
    Err(RescueError::Unfinished { run: name, remedy })
}

/// Refuses a rollback that would stop running components, because their old certificates have expired. `command` is the one that
/// rolls back.
pub fn refuse_outage(target: &Target, name: &str, command: &str) -> Result<(), RescueError> {
    if !target.disk.is_live() {
        return Ok(());
    }
    let run = runs::open_run(target, name)?;
    let inventory = target.observe(false, Depth::Local)?;
    match outage::of_rollback(&run, &target.disk, &inventory, &target.profile)? {
        Some(outage) => Err(RescueError::Outage {
            command: command.to_owned(),
            outage: Box::new(outage),
        }),
        None => Ok(()),
    }
}

/// Makes a backup, applies the plan, verifies the node and writes the audit report. The caller holds the target's lock.
pub fn execute(
    target: &Target,
    inventory: &Inventory,
    plan: Plan,
    options: &RunOptions,
    archive: apply::Archive,
) -> Result<Done, RescueError> {
    refuse_changeable(inventory)?;
    (options.tell)(Event::Working("making the backup"));
    let backup = Backup::collect(
        &target.disk,
        &target.profile,
        inventory,
        AuthorityKeys::Kept,
    )
    .map_err(RescueError::Backup)?;
    let packed = backup.pack().map_err(RescueError::Backup)?;
    preparation::preflight(target, &plan, packed.len() as u64, archive)?;
    let before = run_dir::json(inventory);
    let name = runs::free_run_name(target, inventory.at)?;
    let mut directories = preparation::directories(target, &plan)?;
    directories.extend(preparation::state_directory(target)?);
    let sizes = [
        before.len(),
        plan.to_json().len(),
        run_dir::json(&directories).len(),
    ];
    if sizes.iter().any(|size| *size > run_dir::MOST_BYTES) {
        return Err(too_large(inventory, &plan));
    }
    let dir = target.state.run_dir(&runs::run_path(target, &name), true)?;
    let begin = preparation::begin(target, &name, &plan, options, directories, inventory)?;
    let mut run = Run::begin(dir, plan, begin, options.watch)?;
    preparation::record_node(target, &run, &before)?;
    preparation::keep(target, &mut run, inventory, &backup, &packed, options)?;
    let actor = process_controller(target, inventory, options);
    let context = apply_context(target, inventory, actor.as_ref(), options, archive);
    drive(target, run, &name, Goal::Done, options, &context)
}

/// Certificates with countless names make the records of a rescue large, and countless files those of a restore.
fn too_large(inventory: &Inventory, plan: &Plan) -> RescueError {
    let files = inventory.credentials.iter().map(CredentialState::path);
    let largest = files.max_by_key(|path| inventory.version(path).map(|version| version.size));
    let is_restore = matches!(plan.purpose, plan::Purpose::Restore(_));
    RescueError::TooLarge {
        largest: largest.filter(|_| !is_restore).cloned(),
    }
}

/// Finishes a run that stopped half-way, or rolls a run back. The caller holds the target's lock.
pub fn resume_or_roll_back(
    target: &Target,
    name: &str,
    way: Direction,
    options: &RunOptions,
) -> Result<Done, RescueError> {
    match way {
        Direction::Forward => resume(target, name, options),
        Direction::Back => roll_back(target, name, options),
    }
}

/// Continues the saved plan where its journal ends. Steps that are done stay; the file's content shows whether an interrupted
/// replacement was completed; an interrupted restart is repeated.
fn resume(target: &Target, name: &str, options: &RunOptions) -> Result<Done, RescueError> {
    let mut run = runs::open_run(target, name)?;
    refuse_access(&run, name)?;
    apply::find_lost_steps(&mut run, &target.disk).map_err(|error| unchanged(name, error))?;
    let has_acted_without_files = target.disk.is_live()
        && run.plan.phases.commit.is_empty()
        && journal::has_acted(&run.plan, run.records());
    if journal::staged(run.records()).is_none() && !has_acted_without_files {
        // It changed nothing yet. A backup or a CA may have been replaced since it was checked, and the plan of a copied tree may come from
        // anybody: it could name a private key of this host.
        return Err(RescueError::NoRun("resume"));
    }
    refuse_changed_copy(target, &run, name)?;
    let inventory = target.observe(false, Depth::Running)?;
    list_steps_again(&mut run, target, &inventory);
    run.append(resume_record(Direction::Forward, options))?;
    let actor = process_controller(target, &inventory, options);
    if let Some(actor) = &actor {
        actor.recall(&run.plan, run.records());
    }
    let context = apply_context(target, &inventory, actor.as_ref(), options, &|_| None);
    let done = drive(target, run, name, Goal::Done, options, &context)?;
    Ok(without_copied_records(done, target))
}

/// Whoever had a copied tree could have written any text into its records, or the path and digest of another node's backup.
fn without_copied_records(mut done: Done, target: &Target) -> Done {
    if target.has_copied_state() {
        (done.copies, done.converged, done.meter) = (Vec::new(), Vec::new(), None);
    }
    done
}

/// In a copied tree, anybody could have written commands into the plan, for the operator to type.
fn list_steps_again(run: &mut Run, target: &Target, inventory: &Inventory) {
    if !target.disk.is_live() {
        run.plan.remaining = plan::remaining_for_copy(&run.plan, inventory, &target.profile);
    }
}

fn roll_back(target: &Target, name: &str, options: &RunOptions) -> Result<Done, RescueError> {
    let mut run = runs::open_run(target, name)?;
    refuse_access(&run, name)?;
    apply::find_lost_steps(&mut run, &target.disk).map_err(|error| unchanged(name, error))?;
    refuse_irreversible(target, &run, name)?;
    let inventory = target.observe(false, Depth::Running)?;
    let outage = outage::of_rollback(&run, &target.disk, &inventory, &target.profile)?;
    list_steps_again(&mut run, target, &inventory);
    run.append(resume_record(Direction::Back, options))?;
    let actor = process_controller(target, &inventory, options);
    let context = apply_context(target, &inventory, actor.as_ref(), options, &|_| None);
    // What cannot work with the old certificates is not waited for.
    let goal = outage.map_or(Goal::Recovered, |_| Goal::RolledBack);
    let done = drive(target, run, name, goal, options, &context)?;
    Ok(without_copied_records(done, target))
}

/// Lists the files that [`resume_or_roll_back`] would change, in order. Refuses in the same cases.
pub fn affected_places(
    target: &Target,
    name: &str,
    way: Direction,
    overwrite: bool,
) -> Result<Vec<Place>, RescueError> {
    let run = runs::open_run(target, name)?;
    refuse_access(&run, name)?;
    let commits = run.plan.phases.commit.iter();
    let open = journal::pending(run.records()).map(|(step, _)| step);
    let placed = |id| open == Some(id) || journal::is_placed(run.records(), id);
    if way == Direction::Forward {
        refuse_changed_copy(target, &run, name)?;
        let left = commits.filter(|commit| !journal::is_placed(run.records(), commit.id));
        return Ok(left.map(|commit| commit.at.clone()).collect());
    }
    if overwrite {
        refuse_impossible(target, &run, name)?;
    } else {
        refuse_irreversible(target, &run, name)?;
    }
    let done = commits.rev().filter(|commit| placed(commit.id));
    Ok(done.map(|commit| commit.at.clone()).collect())
}

/// Rolls a run back although another process has changed its files. Keeps what that process wrote.
pub fn roll_back_over(
    target: &Target,
    name: &str,
    options: &RunOptions,
) -> Result<Done, RescueError> {
    // Files of the other process are replaced by now, so an error is no longer a refusal.
    let stuck = |source| {
        let remedy = match &source {
            ApplyError::Store(StoreError::Write { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
                format!("create its directory, and repeat the command; or give the run up: rescue-kit runs abandon {name}").into()
            },
            // Whoever can change a Secret can take its label off, or make it immutable.
            ApplyError::Store(StoreError::NoSecret { .. } | StoreError::FixedSecret { .. }) => {
                format!("create that Secret again, mutable and with its labels, and repeat the command; or give the run up: rescue-kit runs abandon {name}").into()
            },
            _ => Remedy::RollBackOver(name.to_owned()),
        };
        RescueError::Stuck {
            run: name.to_owned(),
            source,
            remedy: Box::new(remedy),
        }
    };
    let mut run = runs::open_run(target, name)?;
    // Else the run would count as unfinished, and could never be finished.
    refuse_impossible(target, &run, name)?;
    apply::overwrite(&mut run, &target.disk).map_err(|error| match run.records().last() {
        Some(record) if matches!(record.body, Body::Overwritten { .. }) => stuck(error),
        _ => unchanged(name, error),
    })?;
    roll_back(target, name, options).map_err(|error| match error {
        RescueError::Run(source) => stuck(source.into()),
        RescueError::Store(source) => stuck(source.into()),
        other => other,
    })
}

/// An error before the first step of a rollback.
fn unchanged(name: &str, error: ApplyError) -> RescueError {
    match error {
        ApplyError::Run(error) => error.into(),
        ApplyError::Store(error) => error.into(),
        other => RescueError::Lost {
            run: name.to_owned(),
            what: other.to_string(),
        },
    }
}

/// Refuses a rollback that would overwrite another process's changes, or whose backup files are missing.
fn refuse_irreversible(target: &Target, run: &Run, name: &str) -> Result<(), RescueError> {
    refuse_impossible(target, run, name)?;
    let places = apply::foreign_changes(run, &target.disk)?;
    if !places.is_empty() {
        return Err(RescueError::Foreign {
            run: name.to_owned(),
            places,
        });
    }
    if apply::has_lost_journal(run, &target.disk)? {
        return Err(RescueError::Lost {
            run: name.to_owned(),
            what: "the end of the journal".to_owned(),
        });
    }
    Ok(())
}

fn refuse_changed_copy(target: &Target, run: &Run, name: &str) -> Result<(), RescueError> {
    let places = outage::changed_in_copy(run, &target.disk)?;
    if places.is_empty() {
        return Ok(());
    }
    let run = name.to_owned();
    Err(RescueError::ChangedCopy { run, places })
}

/// Refuses a rollback that could not bring the old files back, or would stop working components that do not start again. An unfinished
/// run may have stopped some, so its rollback is tried.
fn refuse_impossible(target: &Target, run: &Run, name: &str) -> Result<(), RescueError> {
    refuse_lost_undo(run, name)?;
    let is_done = journal::end(run.records()) == Some(RunEnd::Done);
    if !target.disk.is_live()
        || !is_done
        || !plan::step::controls_processes(&run.plan.phases.converge)
    {
        return Ok(());
    }
    let obstacles = obstacles::of_kubelet(&target.disk, &target.profile);
    match obstacles.as_slice() {
        [] => Ok(()),
        all => Err(RescueError::Refused(
            all.iter().map(Finding::of_obstacle).collect(),
        )),
    }
}

fn refuse_lost_undo(run: &Run, name: &str) -> Result<(), RescueError> {
    let Some(what) = apply::lost_undo(run)? else {
        return Ok(());
    };
    let is_pruned = journal::end(run.records()) == Some(RunEnd::Done) && !run.dir.exists("undo")?;
    let run = name.to_owned();
    Err(if is_pruned {
        RescueError::Pruned { run }
    } else {
        RescueError::Lost { run, what }
    })
}

/// Stops and starts processes; `None` if the files are not those of the running system.
fn process_controller<'a>(
    target: &'a Target,
    inventory: &'a Inventory,
    options: &RunOptions<'a>,
) -> Option<ProcessController<'a>> {
    inventory.live.as_ref()?;
    let mut controller = ProcessController::new(
        &target.disk,
        &target.profile,
        inventory,
        options.stop,
        options.tell,
        options.deadline,
    );
    controller.despite_nodes = options.despite_nodes;
    Some(controller)
}

/// What a run has to reach.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Goal {
    /// Every step is done.
    Done,
    /// Every step is undone, and what worked before the run works again.
    Recovered,
    /// Every step is undone.
    RolledBack,
}

/// Applies or undoes the plan, and measures the API server's downtime meanwhile.
fn drive(
    target: &Target,
    mut run: Run,
    name: &str,
    goal: Goal,
    options: &RunOptions,
    context: &ApplyContext,
) -> Result<Done, RescueError> {
    let has_server = target.profile.with_role(Role::ApiServer).is_some();
    let is_metered = has_server && context.actor.is_some() && !run.plan.phases.converge.is_empty();
    let (driven, meter) = std::thread::scope(|scope| {
        let meter = context.actor.filter(|_| is_metered).and_then(|actor| {
            let access = Access {
                disk: &target.disk,
                profile: &target.profile,
                inventory: actor.inventory,
            };
            downtime::start(scope, access, options.watch)
        });
        let way = match goal {
            Goal::Done => Direction::Forward,
            Goal::Recovered | Goal::RolledBack => Direction::Back,
        };
        let driven = apply::drive(&mut run, context, way);
        (driven, meter.map(downtime::Running::stop))
    });
    if let Some(meter) = meter {
        // The run has ended. A disk that is full now is reported when the audit report cannot be written.
        run.append(Body::Meter(meter)).unwrap_or_default();
    }
    let must_recover = goal == Goal::Recovered && driven.is_ok();
    let has_recovered = must_recover && recover(target, &run, options);
    let baseline = baseline(&run);
    let done = conclude(target, run, name, driven, options, context)?;
    // A component can exit just after it has passed its checks. Without a quorum, most are not repeated.
    let still_works = done.verification.scope == Scope::Local || passes_all(&baseline, &done.after);
    let is_recovered = !must_recover || has_recovered && still_works;
    Ok(Done {
        is_recovered,
        ..done
    })
}

fn apply_context<'a>(
    target: &'a Target,
    inventory: &'a Inventory,
    actor: Option<&'a ProcessController<'a>>,
    options: &RunOptions<'a>,
    archive: apply::Archive<'a>,
) -> ApplyContext<'a> {
    ApplyContext {
        disk: &target.disk,
        actor,
        authorities: &inventory.authorities,
        credentials: &inventory.credentials,
        seen: &inventory.objects,
        deadline: options.deadline,
        stop: options.stop,
        tell: options.tell,
        archive,
    }
}

/// Verifies the node, judges it and writes the audit report; undoes the run if it failed.
fn conclude(
    target: &Target,
    mut run: Run,
    name: &str,
    driven: Result<RunEnd, ApplyError>,
    options: &RunOptions,
    context: &ApplyContext,
) -> Result<Done, RescueError> {
    let end = match driven {
        Ok(end) => end,
        Err(ApplyError::Interrupted(signal)) => {
            let run_name = name.to_owned();
            // No certificate was issued, so there is nothing to resume.
            if journal::staged(run.records()).is_none()
                && apply::drive(&mut run, &uninterrupted(context), Direction::Back).is_ok()
            {
                return Err(RescueError::Stopped {
                    run: run_name,
                    signal,
                });
            }
            let remedy = Box::new(outage::way_on(name, &run, &target.disk, target.look.now));
            return Err(RescueError::Interrupted {
                run: run_name,
                signal,
                remedy,
            });
        },
        Err(source) => return Err(undo(target, run, name.to_owned(), source, options, context)),
    };
    (options.tell)(Event::Working("verifying the node"));
    let depth = context.actor.map_or(Depth::Proof, ProcessController::depth);
    let silent = context
        .actor
        .map_or_else(Vec::new, ProcessController::silent_members);
    let seen = verify_node(target, &run, depth, &silent).map_err(|error| no_audit(name, error))?;
    // A restored or rolled-back file may have expired: that was asked for.
    let is_rescue = end == RunEnd::Done && run.plan.purpose == plan::Purpose::Rescue;
    let task = is_rescue.then(|| (&run.plan, journal::staged(run.records())));
    let looks = (seen.before.as_ref(), &seen.after);
    let verdict = judge_run(&seen.verification, looks, &target.profile, task);
    if is_rescue && !verdict.achieved {
        return Err(reject(target, run, name, &seen, &verdict, options, context));
    }
    let audit = write_audit(target, &run, name, options)?;
    Ok(Done {
        meter: journal::meter(run.records()).cloned(),
        copies: journal::copies(run.records()),
        converged: match end {
            RunEnd::Done => converged(&run),
            RunEnd::RolledBack => Vec::new(),
        },
        run: name.to_owned(),
        path: run.dir.path(),
        may_undo: end == RunEnd::Done
            && apply::has_replaced(&run)
            && outage::of_rollback(&run, &target.disk, &seen.after, &target.profile)
                .is_ok_and(|outage| outage.is_none()),
        elapsed_ms: run.elapsed_ms(),
        plan: run.plan,
        end,
        after: seen.after,
        verification: seen.verification,
        verdict,
        is_recovered: true,
        diff: seen.diff,
        audit,
    })
}

/// Ends a run whose steps are done, but whose node does not work. Rolls back if a renewed certificate is at fault, unless that
/// would stop what works.
fn reject(
    target: &Target,
    mut run: Run,
    name: &str,
    seen: &Seen,
    verdict: &Verdict,
    options: &RunOptions,
    context: &ApplyContext,
) -> RescueError {
    let name = name.to_owned();
    let first = verdict.reasons.first();
    let why = first.map_or_else(String::new, |reason| reason.text.clone());
    let is_of_run = first.is_some_and(|reason| reason.concern == Concern::Task);
    let outage = outage::of_rollback(&run, &target.disk, &seen.after, &target.profile);
    if !is_of_run || !matches!(outage, Ok(None)) {
        let remedy = first.map_or(Remedy::Nothing, |reason| reason.remedy.clone());
        let remedy = Box::new(remedy);
        return match write_audit(target, &run, &name, options) {
            Ok(_) => RescueError::Unwell {
                run: name,
                why,
                remedy,
            },
            Err(error) => error,
        };
    }
    let back = Body::Resume {
        goal: Direction::Back,
        operator: None,
    };
    let begun = run.append(back).map_err(ApplyError::Run);
    let undone = begun.and_then(|()| drive_back(&mut run, context));
    if let Err(source) = undone {
        let remedy = Box::new(outage::way_on(&name, &run, &target.disk, target.look.now));
        return RescueError::Stuck {
            run: name,
            source,
            remedy,
        };
    }
    recover(target, &run, options);
    report_rollback(target, &run, &name, options);
    RescueError::Unproved { run: name, why }
}

/// Writes the audit report of a run that failed and was rolled back. What failed the run, such as a full disk, may prevent this, too;
/// `audit pack` writes the report later.
fn report_rollback(target: &Target, run: &Run, name: &str, options: &RunOptions) {
    if verify_node(target, run, Depth::Proof, &[]).is_ok() {
        let written = write_audit(target, run, name, options);
        written.map(drop).unwrap_or_default();
    }
}

/// The files are changed, so an error is no longer a refusal.
fn no_audit(name: &str, source: StoreError) -> RescueError {
    RescueError::Audit {
        run: name.to_owned(),
        source: source.into(),
    }
}

/// The restarted or checked components with the last observations of each.
fn converged(run: &Run) -> Vec<(String, Converged)> {
    let who = |id: StepId| {
        let hold = run.plan.hold(id).map(|step| &step.who);
        let who = run.plan.converge(id).map(|step| &step.who).or(hold);
        who.map_or_else(|| id.to_string(), Clone::clone)
    };
    let converged = journal::converged(run.records()).into_iter();
    converged
        .map(|(id, seen)| (who(id), seen.clone()))
        .collect()
}

/// Rolls back after a failed step, with two exceptions. If components already restarted and all that worked before works again,
/// the new files stay. They also stay if a component could not start again with its old certificate.
fn undo(
    target: &Target,
    mut run: Run,
    name: String,
    source: ApplyError,
    options: &RunOptions,
    context: &ApplyContext,
) -> RescueError {
    let baseline = baseline(&run);
    let is_overtaken = matches!(source, ApplyError::Blocked(_)) && !apply::has_replaced(&run);
    let way_on = |run: &Run| outage::way_on(&name, run, &target.disk, target.look.now);
    // While the kubelet is stopped, no component can recover, so this does not wait.
    let is_held = apply::is_holding(&run);
    let patience = match &source {
        ApplyError::Converge(error) if error.is_of_kubelet() => Duration::ZERO,
        _ => RECOVERY,
    };
    let is_well = || {
        !is_held
            && journal::has_restarted(&run.plan, run.records())
            && is_healthy_again(target, &baseline, patience)
    };
    let is_refused = matches!(&source, ApplyError::Converge(error) if error.is_refusal());
    if is_refused || is_well() || needs_new_files(target, &run, context) {
        let remedy = Box::new(way_on(&run).after(&cause_hint(&source)));
        // If the kubelet cannot be started, `resume` starts it.
        apply::release(&mut run, &uninterrupted(context)).unwrap_or_default();
        return RescueError::Kept {
            run: name,
            source,
            remedy,
        };
    }
    let is_rolled_back = apply::foreign_changes(&run, &target.disk)
        .is_ok_and(|places| places.is_empty())
        && drive_back(&mut run, context).is_ok();
    let hint = cause_hint(&source);
    if !is_rolled_back {
        let remedy = Box::new(way_on(&run).after(&hint));
        return RescueError::Stuck {
            run: name,
            source,
            remedy,
        };
    }
    if !recover(target, &run, options) {
        let remedy = Box::new(Remedy::from("rescue-kit inspect").after(&hint));
        return RescueError::Unrecovered {
            run: name,
            source,
            remedy,
        };
    }
    report_rollback(target, &run, &name, options);
    if is_overtaken {
        RescueError::Overtaken { run: name, source }
    } else {
        RescueError::Failed { run: name, source }
    }
}

/// Rolls a failed run back. If a component cannot be stopped or started, no file is half-way, and the kubelet must not stay paused: the
/// cluster would evict its pods.
fn drive_back(run: &mut Run, context: &ApplyContext) -> Result<(), ApplyError> {
    let undone = apply::drive(run, &uninterrupted(context), Direction::Back);
    if matches!(undone, Err(ApplyError::Converge(_))) {
        // If the kubelet cannot be started, `resume` starts it.
        apply::release(run, &uninterrupted(context)).unwrap_or_default();
    }
    undone.map(drop)
}

/// What to do about the cause of a failed step; empty if not known.
fn cause_hint(source: &ApplyError) -> String {
    match source {
        ApplyError::Converge(error) => error.hint(),
        _ => String::new(),
    }
}

/// Whether a component that the run has stopped, or that runs since the restarts began, could not start with its old, expired certificate.
fn needs_new_files(target: &Target, run: &Run, context: &ApplyContext) -> bool {
    let Some(before) = context.actor.map(|actor| actor.inventory) else {
        return false;
    };
    let would_stop = |inventory: &Inventory| {
        let outage = outage::of_rollback(run, &target.disk, inventory, &target.profile);
        outage
            .ok()
            .flatten()
            .map_or_else(Vec::new, |outage| outage.stops)
    };
    let ran = would_stop(before);
    let mut stopped = journal::stopped(&run.plan, run.records());
    if stopped.any(|(who, _)| ran.iter().any(|id| id == who)) {
        return true;
    }
    // If the node cannot be looked at, the files stay: the operator can still roll back.
    let is_safe = |now: Inventory| would_stop(&now).is_empty();
    journal::has_restarted(&run.plan, run.records())
        && !target.observe(false, Depth::Local).is_ok_and(is_safe)
}

/// Waits after a rollback until the components that worked before the run work again.
fn recover(target: &Target, run: &Run, options: &RunOptions) -> bool {
    (options.tell)(Event::Working("waiting for what worked before the run"));
    is_healthy_again(target, &baseline(run), RECOVERY)
}

/// A node after a run.
struct Seen {
    /// `None` if the run has lost it.
    before: Option<Inventory>,
    after: Inventory,
    verification: Verification,
    /// What differs from the node before the run.
    diff: Diff,
}

/// Waits until all checks of the baseline pass again; returns false after the timeout.
fn is_healthy_again(target: &Target, baseline: &[Check], timeout: Duration) -> bool {
    if baseline.is_empty() {
        return true;
    }
    let deadline = Instant::now() + timeout;
    let healthy = clock::wait_for(deadline, Duration::from_millis(500), || {
        // Only the slower look sees whether a user answers in the place of a component.
        let passes = |depth| {
            target
                .observe(false, depth)
                .is_ok_and(|now| passes_all(baseline, &now))
        };
        (passes(Depth::Running) && passes(Depth::Proof)).then_some(())
    });
    healthy.is_some()
}

fn passes_all(baseline: &[Check], node: &Inventory) -> bool {
    let passes = |check| {
        node.live
            .as_ref()
            .is_some_and(|live| live.health.contains(check))
    };
    baseline.iter().all(passes)
}

/// Observes and verifies the node and saves both results. Without an etcd quorum, only this node is judged.
fn verify_node(
    target: &Target,
    run: &Run,
    depth: Depth,
    silent: &[String],
) -> Result<Seen, StoreError> {
    let after = target.observe(false, depth)?;
    let verification = verify::verify(&after);
    let verification = match depth {
        Depth::Local => verification.local(&after).since(&baseline(run), silent),
        _ => verification,
    };
    run.dir
        .write(run_dir::AFTER, run_dir::json(&after).as_bytes())?;
    run.dir.write(
        run_dir::VERIFICATION,
        run_dir::json(&verification).as_bytes(),
    )?;
    let before = before(run)?;
    let diff = before.as_ref().map(|before| diff::between(before, &after));
    let diff = diff.unwrap_or_default();
    Ok(Seen {
        before,
        after,
        verification,
        diff,
    })
}

/// The node as a run saw it; `None` if that record is lost.
fn before(run: &Run) -> Result<Option<Inventory>, StoreError> {
    let json = run.dir.read(run_dir::BEFORE)?;
    Ok(json.and_then(|json| serde_json::from_slice(&json).ok()))
}

/// Whether Secrets have another tenant or namespace than a run saw.
pub fn has_moved(target: &Target, run: &Run) -> Result<bool, StoreError> {
    let place = |seen: &Inventory| {
        ["fact:tenant", "fact:namespace"].map(|name| Some(seen.facts.first(name)?.value.clone()))
    };
    let now = place(&target.observe(false, Depth::Files)?);
    Ok(before(run)?.is_some_and(|then| place(&then) != now))
}

/// The profile with which a run began, unless a copied tree could have written it. The node's files add to a profile, and may have changed.
pub fn recorded_layout(target: &Target, run: &Run) -> Option<Profile> {
    if target.has_copied_state() {
        return None;
    }
    // A damaged record must prevent neither a rollback nor an audit.
    audit::layout(run).ok().flatten()
}

pub(super) fn write_audit(
    target: &Target,
    run: &Run,
    name: &str,
    options: &RunOptions,
) -> Result<Written, RescueError> {
    let recorded = recorded_layout(target, run);
    let profile = recorded.as_ref().unwrap_or(&target.profile);
    audit::write(run, profile, options.sign_key).map_err(|source| RescueError::Audit {
        run: name.to_owned(),
        source,
    })
}

/// How long the control plane may take to work again.
const RECOVERY: Duration = Duration::from_secs(120);

/// The checks that passed before the run.
fn baseline(run: &Run) -> Vec<Check> {
    let begin = journal::begin(run.records());
    let passed = begin.into_iter().flat_map(|begin| begin.baseline.iter());
    passed.filter(|check| check.passed()).cloned().collect()
}

/// The same context without signals: a rollback ignores the signal that caused it.
fn uninterrupted<'a>(context: &'a ApplyContext<'a>) -> ApplyContext<'a> {
    ApplyContext {
        stop: &|| None,
        ..*context
    }
}
