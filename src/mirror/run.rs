//! `mirror run`.

use std::panic::resume_unwind;
use std::sync::Arc;

use corelog_base::entropy;
use corelog_client::MirroredTopic;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::copy::{Direction, Engine, Jobs, Side, Topics, View};
use crate::wait::all;
use crate::{Error, Selection, Sides, back, comparison};

#[derive(Clone, Debug)]
pub struct RunOptions {
    pub topics: Selection,
    pub acls: bool,
    /// Also follows a later log start, and settings that keep less.
    pub follow_deletes: bool,
    /// Bytes per second that are fetched.
    pub rate: Option<u64>,
    /// Of new topics. None is the destination's default.
    pub replicas: Option<i16>,
}

/// Mirrors until it is dropped. It waits out outages of either cluster.
///
/// # Errors
/// If a cluster refuses at the start, or an address comes to lead to another cluster.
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
    // Holder 0 claims nothing.
    let holder = entropy().max(1);
    let forward = Direction {
        from: from.clone(),
        to: to.clone(),
        selection: options.topics.clone(),
        is_back: false,
    };
    let mut directions = vec![(forward.clone(), [source.clone(), destination.clone()])];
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
    for (direction, clusters) in directions {
        let engine = Engine::new(clusters, holder, options.rate, options.follow_deletes);
        let topics = Topics::new(engine, direction, options.replicas);
        jobs.push(Jobs::new(&topics));
        tasks.spawn(topics.follow());
    }
    let (lists, topics) = watch::channel(Arc::new(forward.topics()));
    tasks.spawn(View::follow(source_views));
    tasks.spawn(View::follow(destination_views));
    // These share a task, because tokio wakes the tasks that watch one view in random order. The
    // simulator could not replay that.
    tasks.spawn(async {
        let following = all(jobs.into_iter().map(Jobs::follow));
        tokio::try_join!(following, list_topics(forward, lists)).map(drop)
    });
    tasks.spawn(comparison::follow(
        sides.clone(),
        topics.clone(),
        options.topics,
        options.acls,
    ));
    tasks.spawn(back::follow(sides, topics, holder));
    while let Some(ended) = tasks.join_next().await {
        ended.unwrap_or_else(|error| resume_unwind(error.into_panic()))?;
    }
    Ok(())
}

async fn list_topics(
    mut direction: Direction,
    lists: watch::Sender<Arc<Vec<MirroredTopic>>>,
) -> Result<(), Error> {
    while direction.to.changed().await.is_ok() {
        lists.send_replace(Arc::new(direction.topics()));
    }
    Ok(())
}
