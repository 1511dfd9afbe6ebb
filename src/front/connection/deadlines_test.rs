//! Tests of the deadlines after which a slow or idle connection is closed.

use super::connection_test::{EchoFixture, SECOND, send};

#[test]
fn a_frame_that_does_not_arrive_frees_its_memory() {
    let setup = EchoFixture::new();
    let client = setup.rt.dial();
    client.send(&(100_000u32).to_be_bytes());
    assert_eq!(setup.listener.free_frame_bytes(), (192 << 20) - 100_000);

    for _ in 0..28 {
        setup.rt.advance(SECOND);
        client.send(b"a");
    }
    assert!(!client.is_closed());

    setup.rt.advance(5 * SECOND);
    assert!(client.is_closed());
    assert_eq!(setup.listener.free_frame_bytes(), 192 << 20);

    // A length prefix that arrives slowly shares one deadline with the frame's body.
    let client = setup.rt.dial();
    client.send(&[0]);
    setup.rt.advance(20 * SECOND);
    client.send(&[1, 0, 0]);
    setup.rt.advance(8 * SECOND);
    assert!(!client.is_closed());
    setup.rt.advance(5 * SECOND);
    assert!(client.is_closed());

    // The deadline also applies to an incomplete length prefix.
    let client = setup.rt.dial();
    client.send(&[0, 0]);
    setup.rt.advance(35 * SECOND);
    assert!(client.is_closed());
    assert_eq!(setup.listener.counters().connections_expired, 3);
}

#[test]
fn a_connection_that_is_accepted_late_in_a_turn_gets_its_whole_idle_time() {
    let setup = EchoFixture::new();
    setup.rt.run_until_idle();
    setup.rt.spend(100 * SECOND);
    let client = setup.rt.dial();

    setup.rt.advance(595 * SECOND);
    assert!(!client.is_closed());
    setup.rt.advance(10 * SECOND);
    assert!(client.is_closed());
}

#[test]
fn an_idle_connection_is_closed_and_a_waiting_one_is_not() {
    let setup = EchoFixture::new();
    let idle = setup.rt.dial();
    let waiting = setup.rt.dial();
    send(&idle, &["a"]);
    send(&waiting, &["w"]);

    setup.rt.advance(595 * SECOND);
    assert!(!idle.is_closed());

    send(&idle, &["b"]);
    setup.rt.advance(595 * SECOND);
    assert!(!idle.is_closed());

    setup.rt.advance(10 * SECOND);
    assert!(idle.is_closed());
    assert!(!waiting.is_closed());
}

#[test]
fn a_socket_that_takes_nothing_is_closed() {
    let setup = EchoFixture::new();
    let client = setup.rt.dial();
    client.set_receive_window(Some(3));
    send(&client, &["a-name"]);

    setup.rt.advance(28 * SECOND);
    assert!(!client.is_closed());

    setup.rt.advance(5 * SECOND);
    assert!(client.is_closed());
    assert_eq!(setup.listener.counters().connections_open, 0);
}
