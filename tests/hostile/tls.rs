//! Which ports have TLS. Scenarios know a listener only by its port, so each of them also runs over TLS.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::{Mutex, PoisonError};

use corelog_tls::testing::TestAuthority;
use corelog_tls::{ClientOptions, Connector};

use crate::Plan;

/// The name in the broker's certificate.
pub(crate) const HOST: &str = "127.0.0.1";

static CONNECTORS: Mutex<BTreeMap<u16, Option<Connector>>> = Mutex::new(BTreeMap::new());

/// None for a port without TLS.
pub(crate) fn connector(port: u16) -> Option<Connector> {
    let all = CONNECTORS.lock().unwrap_or_else(PoisonError::into_inner);
    all.get(&port).cloned().flatten()
}

/// Makes a certificate if the plan has TLS. Gives the settings for the broker.
pub(crate) fn prepare(plan: &Plan) -> Result<Vec<(&'static str, String)>, String> {
    let mut connector = None;
    let mut settings = Vec::new();
    if plan.tls {
        let authority = TestAuthority::new("hostile");
        let path = plan.dir.join("broker.pem");
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path);
        let written = file.and_then(|mut file| {
            file.write_all(authority.issue("broker", &[HOST]).pem().as_bytes())
        });
        written.map_err(|e| format!("write {}: {e}", path.display()))?;
        let options = ClientOptions {
            trust: Some(authority.trust()),
            ..ClientOptions::default()
        };
        connector = Some(Connector::new(&options).map_err(|e| e.to_string())?);
        settings = vec![
            ("protocol", "SSL".into()),
            ("ssl.keystore.location", path.display().to_string()),
        ];
    }
    let mut all = CONNECTORS.lock().unwrap_or_else(PoisonError::into_inner);
    all.extend((plan.port..=plan.port + 2).map(|port| (port, connector.clone())));
    Ok(settings)
}
