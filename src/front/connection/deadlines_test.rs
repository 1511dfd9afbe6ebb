//! Tests of the deadlines after which a slow or idle connection is closed.

use super::connection_test::{EchoFixture, SECOND, send};
use super::options::ListenerOptions;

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

/// Two clients announce frames that fill the pool, and only one continues to send. A third client's
/// complete request then waits for seconds, and not for the full deadline.
#[test]
fn a_frame_that_stalls_gives_way_to_who_waits() {
    let options = ListenerOptions {
        memory_bytes: 4 << 20,
        request_bytes_max: 2 << 20,
        ..ListenerOptions::default()
    };
    let setup = EchoFixture::with_options(options);
    let stalled = setup.rt.dial();
    let sending = setup.rt.dial();

    for client in [&stalled, &sending] {
        client.send(&(1_500_000u32).to_be_bytes());
        setup.rt.run_until_idle();
    }
    setup.rt.advance(8 * SECOND);
    assert!(!stalled.is_closed(), "nobody waits");

    let waiting = setup.rt.dial();
    let name = format!("p{}", "x".repeat(300_000));
    send(&waiting, &[&name]);
    assert!(setup.started().is_empty());

    sending.send(&vec![b'p'; 1_000_000]);
    setup.rt.advance(2 * SECOND);
    assert_eq!(setup.started(), [name]);
    assert!(stalled.is_closed() && !sending.is_closed());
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

/// Unsent responses hold memory, so a waiter in any pool shortens the send deadline.
#[test]
fn a_socket_that_takes_nothing_gives_way_to_who_waits() {
    for index in 0..3 {
        let setup = EchoFixture::new();
        let client = setup.rt.dial();
        client.set_receive_window(Some(3));
        send(&client, &["a-name"]);

        setup.rt.advance(8 * SECOND);
        assert!(!client.is_closed());

        // Exhaust the pool, and let a task wait for it.
        let pool = setup.listener.pools()[index].clone();
        let reservation = pool.try_take(pool.total()).unwrap();
        setup
            .rt
            .handle()
            .spawn(async move { drop(pool.take(1).await) });
        setup.rt.advance(2 * SECOND);
        assert!(client.is_closed(), "{index}");
        drop(reservation);
    }
}
