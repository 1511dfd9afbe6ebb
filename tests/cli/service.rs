//! What a service manager sees.

use std::os::unix::net::UnixDatagram;

use corelog_faults::Serve;

use super::*;

#[test]
fn systemd_is_told_when_clients_are_served() {
    let (dir, address) = (scratch(), free_address());
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(30)))
        .unwrap();
    let _process = Serve::new(BINARY)
        .kafka(&address)
        .data(dir.path().join("data"))
        .with(|command| command.env("NOTIFY_SOCKET", &path).stdout(Stdio::null()))
        .spawn()
        .unwrap();
    let mut told = [0; 64];
    let length = socket.recv(&mut told);
    let served = run(&address, &["cluster", "info"], "");
    assert_eq!(&told[..length.unwrap()], b"READY=1");
    assert_eq!(served.0, 0, "{}", served.2);
}
