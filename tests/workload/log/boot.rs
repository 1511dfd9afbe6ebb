//! Starts the logs of a node in the same steps as the product: read the placement, scan the
//! journals, open the logs, commit the placement, and retire old journals.

use corelog_base::{CoreId, GroupId};
use corelog_log::{Checkpoints, DiskUsers, GroupConfig, Log, Options, RestoredGroup};
use corelog_rt::{Runtime, Shared, oneshot};
use corelog_sim::Simulated;

use super::model::Model;
use crate::placement::{Failed, find, owner};

/// The open log of each core, or the reason why the start failed.
pub(crate) type Opened/*>BootResult*/ = Result<Vec<Log>, Failed>;

/// The configuration with which a workload opens its logs and creates its groups.
#[derive(Clone)]
pub(crate) struct Kit/*>BootConfig*/ {
    pub options: Options,
    pub config: GroupConfig,
    /// Creates a log's source of producer and transaction state from the model.
    pub checkpoints: fn(Shared<Model>) -> Box<dyn Checkpoints>,
}

/// Recovers and opens one log per core, and checks the recovered groups against the model. The
/// model then continues from the recovered state. Must run on core 0.
pub(crate) async fn boot(rt: Runtime, cores: u16, boot_config: Kit, model: Shared<Model>) -> Opened {
    let (placement, scan) = find(&rt, cores).await?;
    assert!(!scan.is_incomplete(), "a frame is lost");
    for (group, references) in scan.references() {
        // The journal's references to bulk writes must precede its other entries. Otherwise a node
        // that is rolled back would seal the segment before them, and lose them.
        let references_come_first = references.is_sorted_by_key(|is_reference| !is_reference);
        assert!(references_come_first, "{group:?} has references behind data");
    }
    let recovered: Vec<_> = model.with(|model| {
        let groups = scan.groups().iter();
        groups.filter_map(|group| judge(model, group)).collect()
    });
    let mut opening = Vec::new();
    for (core, share) in (0..).map(CoreId).zip(placement.share_out(scan)) {
        let rt = rt.host().runtime(core);
        let (tx, rx) = oneshot();
        let options = boot_config.options.clone();
        let checkpoints = (boot_config.checkpoints)(model.clone());
        rt.clone().spawn(async move {
            let log = Log::open(rt, options, share, checkpoints).await;
            // The receiver is dropped if the start has failed on another core.
            let _ = tx.send(log);
        });
        opening.push(rx);
    }
    let mut logs = Vec::new();
    for log in opening {
        logs.push(log.await.expect("the core's task runs to its end")?);
    }
    placement.commit(&rt).await?;
    model.with(|model| adopt(model, &recovered));
    restore_groups(&logs, &model, &boot_config.config).await?;
    logs.iter().for_each(Log::start_scrubber);
    // Background work is paced in about half of the starts, so that crashes also come between its
    // pieces.
    let users = DiskUsers {
        producers: rt.random().is_multiple_of(2),
        ..DiskUsers::default()
    };
    for log in &logs {
        log.exchange_load(users);
    }
    Ok(logs)
}

/// A group, with the state of its model that recovery has restored.
type Judged/*>RecoveredGroup*/ = (GroupId, super::model::Found);

/// Asserts that a restored group is in a state that a crash may leave, and returns that state.
/// Returns `None` for a removed group.
fn judge/*>check_restored_group*/(model: &Model, restored: &RestoredGroup) -> Option<Judged> {
    let id = restored.group;
    match model.groups.get(&id) {
        Some(group) => Some((id, group.judge(id, restored))),
        None => {
            assert!(model.removed.contains_key(&id), "{id:?} was never created");
            None
        }
    }
}

/// Resets each group's model to its recovered state. A group that was not recovered must have had
/// nothing durable, and starts empty.
fn adopt/*>reset_model*/(model: &mut Model, recovered: &[Judged]) {
    for (id, state) in recovered {
        if let Some(group) = model.groups.get_mut(id) {
            group.adopt(state);
        }
    }
    for (id, group) in &mut model.groups {
        if !recovered.iter().any(|(recovered_id, _)| recovered_id == id) {
            assert!(group.may_be_missing(), "{id:?} is gone");
            *group = super::model::GroupModel::new(group.topic, group.partition);
        }
    }
}

/// Creates, configures and removes groups until the logs match the model, which plays the part of
/// the metadata.
async fn restore_groups/*>reconcile_groups*/(
    logs: &[Log],
    model: &Shared<Model>,
    config: &GroupConfig,
) -> Result<(), Failed> {
    let cores = logs.len() as u16;
    let log = |group| &logs[usize::from(owner(group, cores).0)];
    let expected: Vec<_> = model.with(|model| {
        let groups = model.groups.iter();
        groups
            .map(|(id, group)| (*id, group.topic, group.partition, group.durability()))
            .collect()
    });
    for (id, topic, partition, durability) in expected {
        let config = GroupConfig {
            durability,
            ..config.clone()
        };
        match log(id).last(id) {
            Some(_) => log(id).configure(id, config),
            None => log(id).create_group(id, topic, partition, config)?,
        }
    }
    let removed = model.with(|model| model.removed.clone());
    for (id, (topic, partition)) in removed {
        log(id).remove_group(id, topic, partition).await?;
        model.with(|model| model.removed.remove(&id));
    }
    Ok(())
}
