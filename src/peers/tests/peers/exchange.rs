//! Tests queries and announcements to a node that has no cluster yet, on simulated sockets.

use corelog_base::{CoreId, NodeId};
use corelog_peers::{
    Credentials, Introduction, Knock, Lane, Question, Refusal, Secret, ask, respond,
};
use corelog_rt::Shared;
use corelog_tls_stream::MaybeTls;

use crate::world::{SECOND, World, me, place, send};

#[test]
fn a_blank_node_answers_questions_and_notes_who_expects_a_member() {
    let world = World::new(1, 2);
    let address = place(NodeId(1)).address;
    let secret = me(1, 0).secret;
    let introduction =
        r#"{"incarnation":1,"name":"b:1","join":[],"cores":1,"versions":{"start":1,"end":1}}"#;
    let introduction: Introduction = serde_json::from_str(introduction).unwrap();
    let contacts = Shared::new(Vec::new());
    let rt = world.hosts[1].runtime(CoreId(0));
    let listener = world
        .sim
        .block_on(&world.hosts[1], rt.listen(address))
        .unwrap();
    let credentials = Credentials {
        secret: secret.clone(),
        tls: None,
    };
    let served = introduction.clone();
    let noted = contacts.clone();
    rt.spawn(async move {
        loop {
            let stream = MaybeTls::Plain(listener.accept().await.unwrap());
            let note = |contact| noted.with(|contacts| contacts.push(contact));
            respond(&stream, &credentials, &served, note).await.unwrap();
        }
    });
    let query = |secret: &Secret, local_name: Option<&'static str>| {
        let connecting = world.hosts[0].runtime(CoreId(0)).connect(address);
        let request = Question::new([3; 16], secret.clone());
        let sending =
            async move { ask(&MaybeTls::Plain(connecting.await.unwrap()), &request, local_name).await };
        world.sim.block_on(&world.hosts[0], sending).unwrap()
    };
    assert_eq!(query(&secret, None), Ok(introduction));
    assert_eq!(query(&Secret::default(), None), Err(Refusal::Secret));
    assert_eq!(
        query(&Secret::default(), Some("x:1")),
        Err(Refusal::Starting)
    );
    assert_eq!(query(&secret, Some("a:1")), Err(Refusal::Starting));
    let member = world.start(me(0, 0));
    let _ = send(&member, (1, 0), Lane::Urgent, 0, 1);
    world.until(SECOND, || contacts.with(|contacts| contacts.len() > 1));
    let hello = Knock::Hello {
        cluster: [1; 16],
        node: NodeId(0),
    };
    contacts.with(|contacts| assert_eq!(contacts[..2], [Knock::Call("a:1".into()), hello]));
}
