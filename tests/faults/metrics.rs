//! What a broker says of itself at its HTTP port.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::Setup;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// A figure of each core that has one.
///
/// # Errors
/// If the broker does not answer.
pub(crate) async fn figures(setup: &Setup, name: &str) -> Result<Vec<u64>, String> {
    let text = timeout(ANSWER_WITHIN, get(&setup.http(), "/metrics")).await;
    let text = text.map_err(|_| "no answer at the HTTP port")?;
    let text = text.map_err(|e| format!("ask for metrics: {e}"))?;
    let lines = text.lines().filter_map(|line| {
        let (of, value) = line.split_once(' ')?;
        let is_it = of.split('{').next() == Some(name);
        is_it.then(|| value.trim().parse().ok())?
    });
    Ok(lines.collect())
}

/// Whether `/ready` says yes.
pub(crate) async fn is_ready(setup: &Setup) -> bool {
    let text = timeout(ANSWER_WITHIN, get(&setup.http(), "/ready")).await;
    text.is_ok_and(|text| text.is_ok_and(|text| text.starts_with("HTTP/1.1 200")))
}

async fn get(address: &str, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await?;
    Ok(text)
}
