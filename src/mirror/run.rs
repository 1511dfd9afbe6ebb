//! The entry point of `mirror run`, which starts the tasks of the mirror process.

use std::panic::resume_unwind;
use std::sync::Arc;

use corelog_base::entropy;
use corelog_client::MirroredTopic;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::copy::{Direction, Engine, Jobs, Side, Topics, View};
use crate::wait::all;
use crate::{Error, Selection, Sides, back, comparison};

/// The options of `mirror run`.
#[derive(Clone, Debug)]
pub struct RunOptions {
    pub topics: Selection,
    /// Whether the source's ACLs are mirrored too.
    pub acls: bool,
    /// Whether mirrors also follow an advanced log start, and settings that retain less data.
    pub follow_deletes: bool,
    /// The limit on fetched bytes per second, if any.
    pub rate: Option<u64>,
    /// The replication factor of new topics. `None` is the destination's default.
    pub replicas: Option<i16>,
}

/// Runs the mirror process until the future is dropped. It waits out outages of either cluster.
///
/// # Errors
/// If a cluster refuses a request at startup, or an address later leads to a different cluster.
pub async fn run(sides: Sides, options: RunOptions) -> Result<(), Error> {
    let source = Side {
        client: sides.source.clone(),
        name: "source",
    };
    let destination = Side {
        client: sides.destination.clone(),
        name: "destination",
    };
    let (source_views, from) = watch::channel(View::of(&source, sides.source_has_roles).await?);
    let (destination_views, to) = watch::channel(View::of(&destination, true).await?);
    tracing::info!(
        "mirroring {} from cluster {} to cluster {}",
        options.topics,
        sides.source_cluster,
        sides.destination_cluster
    );
    // The id under which this process claims partitions. Holder 0 claims nothing.
    let holder = entropy().max(1);
    let forward = Direction {
        from: from.clone(),
        to: to.clone(),
        selection: options.topics.clone(),
        is_back: false,
    };
    let mut directions = vec![(forward.clone(), [source.clone(), destination.clone()])];
    // A corelog source accepts mirrored batches, so the same engine also runs in reverse.
    if sides.source_has_roles {
        let back = Direction {
            from: to,
            to: from,
            selection: options.topics.clone(),
            is_back: true,
        };
        directions.push((back, [destination, source]));
    }
    let mut tasks = JoinSet::new();
    let mut jobs = Vec::new();
    for (direction, [sender, receiver]) in directions {
        let engine = Engine::new(sender, receiver, holder, options.rate, options.follow_deletes);
        let topics = Topics::new(engine, direction, options.replicas);
        jobs.push(Jobs::new(&topics));
        tasks.spawn(topics.follow());
    }
    let (topics_sender, topics) = watch::channel(Arc::new(forward.topics()));
    tasks.spawn(View::follow(source_views));
    tasks.spawn(View::follow(destination_views));
    // These share a task, because tokio wakes the tasks that watch one view in random order. The
    // simulator could not replay that.
    tasks.spawn(async {
        let following = all(jobs.into_iter().map(Jobs::follow));
        tokio::try_join!(following, list_topics(forward, topics_sender)).map(drop)
    });
    tasks.spawn(comparison::follow(
        sides.clone(),
        topics.clone(),
        options.topics,
        options.acls,
    ));
    tasks.spawn(back::follow(sides, topics, holder));
    while let Some(result) = tasks.join_next().await {
        result.unwrap_or_else(|error| resume_unwind(error.into_panic()))?;
    }
    Ok(())
}

/// Publishes the pair's topics whenever the view of the destination changes.
async fn list_topics/*>publish_topics*/(
    mut direction: Direction,
    topics_sender: watch::Sender<Arc<Vec<MirroredTopic>>>,
) -> Result<(), Error> {
    while direction.to.changed().await.is_ok() {
        topics_sender.send_replace(Arc::new(direction.topics()));
    }
    Ok(())
}
