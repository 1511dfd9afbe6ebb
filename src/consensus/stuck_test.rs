//! Leaders whose disks take nothing.

use raft::prelude::{Message, MessageType};

use crate::machine_test::{GROUP, NOW, said};
use crate::peers_test::leader_of_three;
use crate::{In, Out, PeerMessage};

/// A leader with a full disk, and two others that have answered so.
fn stuck_leader(second: u64, third: (u64, u64)) -> Vec<String> {
    let mut consensus = leader_of_three();
    let answer = |from: u64, says: u64, index: u64| {
        let mut m = Message::default();
        m.set_msg_type(MessageType::MsgAppendResponse);
        (m.from, m.to, m.term, m.index) = (from, 11, 2, index);
        In::Peer(PeerMessage::new(GROUP, m).with_words([says, 0, 0]))
    };
    said(&mut consensus, answer(12, second, 4));
    said(&mut consensus, answer(13, third.0, third.1));
    said(&mut consensus, In::Stuck(true));
    let mut out = Vec::new();
    consensus.step(NOW, In::Tick, &mut out);
    consensus.flush(NOW, &mut out);
    let stands = out.iter().filter_map(|out| match out {
        Out::Send { message, .. } if message.raft.get_msg_type() == MessageType::MsgTimeoutNow => {
            Some(format!("{} stands", message.to()))
        }
        _ => None,
    });
    stands.collect()
}

#[test]
fn a_leader_whose_disk_takes_nothing_gives_way_to_one_that_can_take_over() {
    const STUCK: u64 = 32;
    assert_eq!(stuck_leader(STUCK, (0, 4)), ["13 stands"]);
    let none: [&str; 0] = [];
    assert_eq!(
        stuck_leader(STUCK, (STUCK, 4)),
        none,
        "nobody could do better"
    );
    assert_eq!(stuck_leader(STUCK, (0, 1)), none, "it lacks records");
}
