//! Connections between hosts, and what may happen to them.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::CoreId;
use corelog_rt::{Elapsed, Runtime, Stream, TcpStream, timeout};

use crate::{Host, Options, Sim};

const ADDRESS: &str = "10.0.0.2:9000";
const SECOND: Duration = Duration::from_secs(1);

struct Pair {
    sim: Sim,
    one: Host,
    other: Host,
    near: TcpStream,
    far: TcpStream,
}

fn address() -> SocketAddr {
    ADDRESS.parse().unwrap()
}

/// Two hosts; the second one listens, and does so for ever.
fn hosts() -> (Sim, Host, Host) {
    let sim = Sim::new(7, Options::default());
    let one = sim.add_host();
    let other = sim.add_host();
    (sim, one, other)
}

async fn accept(rt: Runtime) -> TcpStream {
    let listener = rt.listen(address()).await.unwrap();
    listener.accept().await.unwrap()
}

fn connected() -> Pair {
    let (sim, one, other) = hosts();
    let rt = one.runtime(CoreId(0));
    let (tx, rx) = corelog_rt::oneshot();
    rt.clone().spawn(async move {
        // The other host does not listen yet.
        let near = loop {
            match rt.connect(address()).await {
                Ok(near) => break near,
                Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionRefused),
            }
        };
        assert!(tx.send(near).is_ok());
    });
    let far = sim.block_on(&other, accept(other.runtime(CoreId(0))));
    let near = sim.block_on(&one, rx).unwrap();
    Pair {
        sim,
        one,
        other,
        near,
        far,
    }
}

/// Waits for something on a host, for so long at most.
fn within<T: 'static>(
    sim: &Sim,
    host: &Host,
    limit: Duration,
    future: impl Future<Output = T> + 'static,
) -> Result<T, Elapsed> {
    let rt = host.runtime(CoreId(0));
    sim.block_on(host, async move { timeout(&rt, limit, future).await })
}

async fn say(stream: &TcpStream, bytes: usize) -> Result<(), ErrorKind> {
    let sent = stream.send(vec![Bytes::from(vec![7; bytes])]).await;
    sent.map_err(|error| error.kind())
}

/// Receives so many bytes; fewer if the connection ends.
async fn hear(stream: TcpStream, bytes: usize) -> Result<usize, ErrorKind> {
    let mut buf = BytesMut::with_capacity(bytes);
    while buf.len() < bytes {
        let (received, back) = stream.recv(buf).await;
        buf = back;
        if received.map_err(|error| error.kind())? == 0 {
            break;
        }
    }
    Ok(buf.len())
}

#[test]
fn a_cut_delays_and_loses_nothing() {
    let pair = connected();
    let near = pair.near.clone();
    let far = pair.far.clone();
    pair.sim.links(|links| links.cut(0, 1));
    pair.sim
        .block_on(&pair.one, async move { say(&near, 1000).await })
        .unwrap();
    let early = within(&pair.sim, &pair.other, SECOND * 10, hear(far.clone(), 1000));
    assert!(early.is_err());
    pair.sim.links(|links| links.heal());
    // The kernel has given up trying often.
    let late = within(&pair.sim, &pair.other, SECOND * 20, hear(far, 1000));
    assert_eq!(late, Ok(Ok(1000)));
}

#[test]
fn without_acknowledgements_little_arrives() {
    let pair = connected();
    let near = pair.near.clone();
    let far = pair.far.clone();
    pair.sim.links(|links| links.cut(1, 0));
    pair.sim
        .block_on(&pair.one, async move { say(&near, 200_000).await })
        .unwrap();
    pair.sim.run_for(SECOND);
    let some = within(&pair.sim, &pair.other, SECOND, hear(far.clone(), 10_000));
    assert_eq!(some, Ok(Ok(10_000)));
    assert!(within(&pair.sim, &pair.other, SECOND, hear(far, 190_000)).is_err());
}

#[test]
fn a_reset_is_an_error_at_both_ends() {
    let pair = connected();
    let near = pair.near.clone();
    let far = pair.far.clone();
    let rt = pair.one.runtime(CoreId(0));
    let (tx, rx) = corelog_rt::oneshot();
    rt.spawn(async move { tx.send(hear(near, 1).await).unwrap() });
    pair.sim.run_for(SECOND);
    pair.sim.reset_streams(1, 0);
    assert_eq!(
        pair.sim.block_on(&pair.one, rx),
        Some(Err(ErrorKind::ConnectionReset))
    );
    let said = pair
        .sim
        .block_on(&pair.other, async move { say(&far, 1).await });
    assert_eq!(said, Err(ErrorKind::ConnectionReset));
}

#[test]
fn a_killed_process_closes_and_a_dark_machine_does_not() {
    let pair = connected();
    let near = pair.near.clone();
    let far = pair.far;
    // The process owned it.
    pair.other.runtime(CoreId(0)).spawn(async move {
        std::future::pending::<()>().await;
        drop(far);
    });
    pair.sim.run_for(SECOND);
    pair.other.power_loss();
    let hearing = within(&pair.sim, &pair.one, SECOND * 3600, hear(near.clone(), 1));
    assert!(hearing.is_err(), "it is half open");
    let connecting = pair.one.runtime(CoreId(0)).connect(address());
    let connecting = within(&pair.sim, &pair.one, SECOND * 60, connecting);
    assert!(connecting.is_err(), "nobody answers");
    // The machine runs again, and knows nothing of the connection.
    pair.other.runtime(CoreId(0));
    let said = near.clone();
    pair.sim
        .block_on(&pair.one, async move { say(&said, 1).await })
        .unwrap();
    let heard = pair.sim.block_on(&pair.one, hear(near, 1));
    assert_eq!(heard, Err(ErrorKind::ConnectionReset));

    let pair = connected();
    let far = pair.far;
    pair.other.runtime(CoreId(0)).spawn(async move {
        std::future::pending::<()>().await;
        drop(far);
    });
    pair.sim.run_for(SECOND);
    pair.other.kill();
    let rt = pair.one.runtime(CoreId(0));
    let heard = within(&pair.sim, &pair.one, SECOND / 200, hear(pair.near, 1));
    assert_eq!(heard, Ok(Ok(0)));
    let refused = pair.sim.block_on(&pair.one, rt.connect(address()));
    assert_eq!(
        refused.err().map(|e| e.kind()),
        Some(ErrorKind::ConnectionRefused)
    );
}

#[test]
fn a_slow_link_keeps_its_pace() {
    let pair = connected();
    pair.sim.links(|links| links.slow(0, 1, 1 << 20));
    let began = pair.sim.now();
    let near = pair.near.clone();
    let far = pair.far.clone();
    pair.one
        .runtime(CoreId(0))
        .spawn(async move { say(&near, 2 << 20).await.unwrap() });
    assert_eq!(
        pair.sim.block_on(&pair.other, hear(far, 2 << 20)),
        Ok(2 << 20)
    );
    let took = pair.sim.now().since(began);
    assert!((SECOND * 2..SECOND * 21 / 10).contains(&took), "{took:?}");
    // The way back is as fast as before.
    let began = pair.sim.now();
    let near = pair.near.clone();
    let far = pair.far.clone();
    pair.other
        .runtime(CoreId(0))
        .spawn(async move { say(&far, 2 << 20).await.unwrap() });
    assert_eq!(
        pair.sim.block_on(&pair.one, hear(near, 2 << 20)),
        Ok(2 << 20)
    );
    assert!(pair.sim.now().since(began) < SECOND / 10);
}

#[test]
fn connecting_waits_until_the_way_is_open() {
    let (sim, one, other) = hosts();
    sim.links(|links| links.cut(1, 0));
    let rt = other.runtime(CoreId(0));
    rt.clone().spawn(async move {
        accept(rt).await;
    });
    let rt = one.runtime(CoreId(0));
    assert!(within(&sim, &one, SECOND * 5, rt.connect(address())).is_err());
    let healing = sim.clone();
    rt.spawn({
        let pause = rt.sleep(SECOND * 2);
        async move {
            pause.await;
            healing.links(|links| links.heal());
        }
    });
    let began = sim.now();
    assert!(sim.block_on(&one, rt.connect(address())).is_ok());
    let took = sim.now().since(began);
    assert!(
        (SECOND * 3..SECOND * 4).contains(&took),
        "asked after 1 s and after 3 s: {took:?}"
    );
}
