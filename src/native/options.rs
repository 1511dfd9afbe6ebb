//! The settings of a client, and their builder.

use std::sync::Arc;
use std::time::Duration;

use corelog_connect::Security;

use crate::counters::Totals;

/// The timeouts and limits of a client, and of its producers and consumers. [`Builder`] describes
/// them.
#[derive(Clone, Debug)]
pub(crate) struct ClientOptions {
    /// The bootstrap addresses: in a builder as given, and in a client each `HOST:PORT`.
    pub bootstrap: Vec<String>,
    /// The client id, which the broker's logs show.
    pub name: String,
    pub connect_timeout: Duration,
    pub request_timeout: Duration,
    /// How long a call keeps retrying after retriable errors.
    pub retry_for: Duration,
    pub backoff_min: Duration,
    pub backoff_max: Duration,
    /// The silence after which the broker is pinged.
    pub keep_alive: Duration,
    pub metadata_age_max: Duration,
    /// The largest payload that the client accepts in one frame.
    pub payload_bytes_max: u32,
    pub security: Security,
    /// The counters that the client and its connections update.
    pub totals: Arc<Totals>,
}

/// The limit of attempts for a topic that the broker reports as unknown. A topic that was just
/// created may not be known on every node.
pub(crate) const UNKNOWN_TOPIC_TRIES: u32 = 4;

/// The longest time that a setting can have: ten years. `Duration::MAX` would overflow a deadline.
pub(crate) const DURATION_MAX: Duration = Duration::from_secs(10 * 365 * 86_400);

/// The settings of a [`crate::Client`].
#[derive(Clone, Debug)]
pub struct Builder {
    pub(crate) options: ClientOptions,
}

impl Builder {
    pub(crate) fn new() -> Self {
        Self {
            options: ClientOptions {
                bootstrap: Vec::new(),
                name: "corelog-native".to_owned(),
                connect_timeout: Duration::from_secs(10),
                request_timeout: Duration::from_secs(30),
                retry_for: Duration::from_secs(30),
                backoff_min: Duration::from_millis(20),
                backoff_max: Duration::from_secs(1),
                keep_alive: Duration::from_secs(10),
                metadata_age_max: Duration::from_secs(60),
                payload_bytes_max: 256 << 20,
                security: Security::plaintext(),
                totals: Arc::default(),
            },
        }
    }

    /// Adds the native address of any node, `HOST[:PORT]`, or several with commas between them. The
    /// default port is 9192. The addresses are tried in turn, each at most half a second after the
    /// previous one. Once connected, the client discovers all nodes.
    pub fn bootstrap(mut self, address: impl Into<String>) -> Self {
        self.options.bootstrap.push(address.into());
        self
    }

    /// Sets the client's name, which the broker's logs show.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.options.name = name.into();
        self
    }

    /// Sets TLS and a login for every connection; neither by default. Connections log in again
    /// before their sessions expire.
    ///
    /// ```no_run
    /// use corelog_native::{Client, Security};
    ///
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// let security = Security::from_file("client.properties")?;
    /// let client = Client::builder().bootstrap("a:9192").security(security).connect().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn security(mut self, security: Security) -> Self {
        self.options.security = security;
        self
    }

    /// Sets how long one attempt to connect may take; 10 s by default.
    pub fn connect_timeout(mut self, time: Duration) -> Self {
        self.options.connect_timeout = time.min(DURATION_MAX);
        self
    }

    /// Sets how long to wait for one response; 30 s by default.
    pub fn request_timeout(mut self, time: Duration) -> Self {
        self.options.request_timeout = time.min(DURATION_MAX);
        self
    }

    /// Sets how long a call keeps retrying after retriable errors; 30 s by default. A producer has
    /// its own limit, [`crate::ProducerBuilder::delivery_timeout`].
    pub fn retry_for(mut self, time: Duration) -> Self {
        self.options.retry_for = time.min(DURATION_MAX);
        self
    }

    /// Sets the first and the longest pause between attempts; 20 ms and 1 s by default. Each pause
    /// doubles the previous one. A change of leader ends the pause of a producer or a consumer.
    pub fn backoff(mut self, first: Duration, longest: Duration) -> Self {
        self.options.backoff_min = first.min(DURATION_MAX);
        self.options.backoff_max = longest.min(DURATION_MAX);
        self
    }

    /// Sets the silence after which the broker is pinged; 10 s by default.
    pub fn keep_alive(mut self, time: Duration) -> Self {
        self.options.keep_alive = time.min(DURATION_MAX);
        self
    }

    /// Sets how often producers and consumers check for new partitions; 60 s by default. This is a
    /// fallback, because the nodes push them at once.
    pub fn metadata_age_max(mut self, time: Duration) -> Self {
        self.options.metadata_age_max = time.min(DURATION_MAX);
        self
    }
}
