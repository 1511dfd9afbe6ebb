//! A cluster of one whose node has the name of a member of another cluster, its *rival*.
//!
//! That member has lost its data directory, and formed a cluster of its own before the others called it. Clients that
//! mean the rival write here. So this node takes no more records. It still serves those that it has.
//!
//! `rival` in the data directory has the sentence that says so. A start that finds the file takes no records either,
//! until an operator deletes the file.

use std::path::Path;

use corelog_cluster::ClusterId;
use corelog_peers::Introduction;
use corelog_rt::Runtime;

use crate::data_dir::identity::Identity;
use crate::data_dir::member::Member;

const NAME: &str = "rival";

/// Why this node takes no more records, if the node that `says` this belongs to a rival. `name` is this node's.
pub(crate) fn judge(
    dir: &Path,
    (identity, member): (Identity, &Member),
    name: &str,
    says: &Introduction,
) -> Option<String> {
    let founded = says.founded.as_ref()?;
    let known = founded.members.iter().find(|known| known.name == name)?;
    // After `corelog log recover`, the nodes that were given up know this very directory.
    let is_recovered = founded.node_of(member.incarnation).is_some();
    if founded.cluster == identity.cluster.0 || is_recovered || member.all().count() > 1 {
        return None;
    }
    let (split_brain, caller) = (ClusterId(founded.cluster), &says.name);
    Some(format!(
        "this node takes no writes: it has formed cluster {} on an empty data directory, but {caller} knows {name} as \
         node {} of cluster {split_brain}. Copy the records that you need from here, then start this node with an empty \
         --data DIR and --join {caller}. If cluster {split_brain} was given up, stop its nodes, delete {} and restart this node",
        identity.cluster,
        known.node,
        dir.join(NAME).display()
    ))
}

/// Writes it down for later starts, if the disk allows that.
pub(crate) async fn note(rt: &Runtime, dir: &Path, why: String) {
    let path = dir.join(NAME);
    if let Err(error) = rt.write_small(&path, why.into()).await {
        let path = path.display();
        tracing::warn!(
            "the next start takes writes until it is called again: write {path}: {error}"
        );
    }
}

/// What an earlier start has noted. A file that was cut short says nothing: the rival calls again.
pub(crate) async fn noted(rt: &Runtime, dir: &Path) -> Option<String> {
    let path = dir.join(NAME);
    let why = String::from_utf8(rt.read_small(&path).await.ok()?).ok()?;
    (!why.is_empty()).then_some(why)
}

#[cfg(test)]
mod tests {
    use corelog_base::NodeId;

    use super::*;
    use crate::host::peer_address::PeerAddress;
    use crate::membership::formation_driver::introduce;

    #[test]
    fn only_a_lone_node_that_another_cluster_knows_with_another_directory_stops() {
        let named = |name: &str| Member {
            name: Some(name.into()),
            ..Member::new()
        };
        let (lost, alone) = (named("a:1").alone(NodeId(1)), named("a:1").alone(NodeId(1)));
        let check = |me: &Member, name, known: &Member, cluster| {
            let own = PeerAddress {
                name: "b:1".parse().unwrap(),
                listen: ([127, 0, 0, 1], 1).into(),
            };
            let says = Introduction {
                founded: Some(known.founded([cluster; 16])),
                ..introduce(&own, &Member::new(), &[], 1)
            };
            let identity = Identity {
                node: NodeId(1),
                cluster: ClusterId([7; 16]),
            };
            judge(Path::new("data"), (identity, me), name, &says)
        };
        let why = check(&alone, "a:1", &lost, 8).unwrap();
        assert!(why.contains("--join b:1"), "{why}");
        assert_eq!(check(&alone, "c:1", &lost, 8), None, "another name");
        assert_eq!(check(&alone, "a:1", &lost, 7), None, "its own cluster");
        assert_eq!(check(&alone, "a:1", &alone, 8), None, "it was recovered");
        let mut grown = alone.clone();
        grown.learners = named("d:1").alone(NodeId(2)).voters;
        assert_eq!(check(&grown, "a:1", &lost, 8), None, "it has grown");
    }
}
