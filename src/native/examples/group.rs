//! Prints records as a member of a consumer group: `group TOPIC GROUP [HOST:PORT,…]`.
//!
//! Several instances share the partitions. After Ctrl-C, the group resumes after the last printed
//! record. After a kill, it repeats the records since the last automatic commit.

use std::pin::pin;

use corelog_native::{Client, Event, Position};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let usage = "usage: group TOPIC GROUP [HOST:PORT,…]";
    let topic = arguments.next().ok_or(usage)?;
    let group = arguments.next().ok_or(usage)?;
    let addresses = arguments.next().unwrap_or("127.0.0.1:9192".into());

    let client = Client::builder().bootstrap(addresses).connect().await?;
    let group = client.group(group).topics([topic]);
    let mut consumer = group.start(Position::Earliest).build().await?;

    let mut interrupted = pin!(tokio::signal::ctrl_c());
    loop {
        // `next_event` is cancel-safe, so the signal costs no record.
        let event = tokio::select! {
            biased;
            _ = &mut interrupted => break,
            event = consumer.next_event() => event,
        };

        match event {
            Ok(Event::Records(messages)) => {
                for message in messages {
                    let value = message.value.as_deref().unwrap_or_default();
                    println!("{}", String::from_utf8_lossy(value));
                }
            }
            Ok(change) => eprintln!("{change:?}"),
            Err(error) if error.is_retriable() => eprintln!("still trying: {error}"),
            Err(error) => return Err(error.into()),
        }
    }

    // Commits, and hands the partitions to the other members at once.
    Ok(consumer.close().await?)
}
