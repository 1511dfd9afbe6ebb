//! The schema registry's REST interface, on real nodes. `tests/compat/registry` has real clients
//! and faults.

mod cluster;
mod contracts;
mod formats;
mod guards;
mod ids;
mod moved;
mod parameters;
mod protobuf;
mod rights;
mod routes;
mod validation;

use std::io::Read;
use std::net::TcpStream;

use serde_json::json;

use super::*;

const JSON_TYPE: &str = "Content-Type: application/json";

/// A client of one registry.
#[derive(Clone)]
struct RegistryClient {
    address: String,
    /// The headers of each request.
    headers: Vec<String>,
}

impl RegistryClient {
    fn new() -> Self {
        Self { address: free_address(), headers: vec!["Host: localhost".into(), JSON_TYPE.into()] }
    }

    /// Starts a broker with this client's registry.
    fn start_node(&self) -> Broker {
        Broker::start_with(&["-s", &self.setting()])
    }

    fn setting(&self) -> String {
        format!("registry.listen={}", self.address)
    }

    /// Sends `request`, such as `GET /subjects`, and returns the status and the body. Like real
    /// clients, it repeats a request that gets 50001.
    fn send(&self, request: &str, body: &Value) -> (u16, Value) {
        let is_final = |(_, response): &(u16, Value)| response["error_code"] != 50001;
        until::poll_until(
            request,
            Duration::from_secs(60),
            || self.send_once(request, body),
            is_final,
        )
    }

    fn send_once(&self, request: &str, body: &Value) -> (u16, Value) {
        read_response(self.start_request(request, body))
    }

    /// Sends a request, and returns the connection on which its response will arrive.
    fn start_request(&self, request: &str, body: &Value) -> TcpStream {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (headers, length) = (self.headers.join("\r\n"), body.len());
        let text = format!(
            "{request} HTTP/1.1\r\n{headers}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        );

        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.write_all(text.as_bytes()).unwrap();
        stream
    }

    /// Sends a request that must succeed, and returns the body.
    #[track_caller]
    fn ok(&self, request: &str, body: &Value) -> Value {
        let (status, response) = self.send(request, body);
        assert_eq!(status, 200, "{request}: {response}");
        response
    }

    #[track_caller]
    fn get(&self, path: &str) -> Value {
        self.ok(&format!("GET {path}"), &Value::Null)
    }

    /// Checks that a request fails with `code`, and returns the message.
    #[track_caller]
    fn fails(&self, request: &str, body: &Value, code: u16) -> String {
        let (status, response) = self.send(request, body);
        assert_eq!(response["error_code"], code, "{request}: {response}");
        assert!(code.to_string().starts_with(&status.to_string()), "{request}: {status}");
        response["message"].as_str().unwrap().to_owned()
    }

    /// Registers a schema, and returns its id and version.
    #[track_caller]
    fn register(&self, subject: &str, body: &Value) -> (i64, i64) {
        let response = self.ok(&format!("POST /subjects/{subject}/versions"), body);
        (response["id"].as_i64().unwrap(), response["version"].as_i64().unwrap())
    }

    /// Deletes a subject softly, and then permanently.
    #[track_caller]
    fn purge(&self, subject: &str) {
        for query in ["", "?permanent=true"] {
            self.ok(&format!("DELETE /subjects/{subject}{query}"), &Value::Null);
        }
    }
}

/// Returns the status and the body.
fn read_response(mut stream: TcpStream) -> (u16, Value) {
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();

    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), serde_json::from_str(body).unwrap())
}

/// Returns the body with an Avro record, whose fields have these names and a default.
fn record(name: &str, fields: &[&str]) -> Value {
    let fields = fields.iter().map(|name| json!({ "name": name, "type": "int", "default": 0 }));
    let schema = json!({ "type": "record", "name": name, "fields": Vec::from_iter(fields) });
    json!({ "schema": schema.to_string() })
}

/// Returns the body with an Avro record that references `Part` in version 1 of `subject`.
fn referrer(subject: &str) -> Value {
    let schema =
        json!({ "type": "record", "name": "Whole", "fields": [{ "name": "p", "type": "Part" }] });
    let references = [json!({ "name": "Part", "subject": subject, "version": 1 })];
    json!({ "schema": schema.to_string(), "references": references })
}

/// Returns `body` with further fields.
fn with(mut body: Value, fields: Value) -> Value {
    body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    body
}
