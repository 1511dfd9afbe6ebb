//! A node behind a proxy, which lets a test change the node's responses.

use std::sync::Arc;

use corelog_wire::kafka::RequestHeader;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use super::Broker;

/// Takes a request's header and body, and the frame of the node's response. Returns the frame for
/// the client.
type Rewrite = dyn Fn(&RequestHeader<'_>, &[u8], Vec<u8>) -> Vec<u8> + Send + Sync;

/// Starts a node that advertises the address of a proxy. The proxy ends with the runtime.
pub(super) fn start_behind_proxy(rewrite: Arc<Rewrite>) -> (Broker, Runtime) {
    let runtime = Runtime::new().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let proxy = listener.local_addr().unwrap().to_string();

    let broker = Broker::start_with(&["--advertise-kafka", &proxy]);
    let address = broker.address.clone();
    runtime.spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, address.clone(), Arc::clone(&rewrite)));
        }
    });

    (broker, runtime)
}

async fn relay(
    mut client: TcpStream,
    address: String,
    rewrite: Arc<Rewrite>,
) -> std::io::Result<()> {
    let mut broker = TcpStream::connect(address).await?;
    loop {
        let request = read_frame(&mut client).await?;
        broker.write_all(&request).await?;
        let response = read_frame(&mut broker).await?;

        let (header, body) = RequestHeader::decode(&request[4..]).unwrap();
        client.write_all(&rewrite(&header, body, response)).await?;
    }
}

/// Reads a frame, including its four bytes of length.
async fn read_frame(socket: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let length = socket.read_u32().await?;
    let mut frame = length.to_be_bytes().to_vec();
    frame.resize(4 + usize::try_from(length).unwrap(), 0);
    socket.read_exact(&mut frame[4..]).await?;
    Ok(frame)
}
