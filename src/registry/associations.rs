//! The associations of a moved registry, which tie topics to subjects. New serializers request them
//! first, and without one they choose the subject by the topic's name. They can only be read here.

use serde_json::{Map, Value};

use crate::error::Result;
use crate::request::ApiRequest;
use crate::service::Registry;

/// The segment of a path that matches any name or namespace.
const ANY: &str = "-";
/// The fields of a record that a response has.
const FIELDS: [&str; 8] = [
    "subject",
    "guid",
    "resourceName",
    "resourceNamespace",
    "resourceId",
    "resourceType",
    "associationType",
    "lifecycle",
];

impl Registry {
    /// Lists the associations that match a request's query, and have the fields of its path.
    pub(crate) async fn list_associations(
        &self,
        request: &ApiRequest<'_>,
        path: &[(&str, &str)],
    ) -> Result<Value> {
        let resource_type = request.parameter("resourceType");
        let resource_type = if resource_type.is_empty() { "topic" } else { &resource_type };

        // Each of these fields must have one of its values, unless it has none.
        let mut conditions = vec![("resourceType", vec![resource_type.to_owned()])];
        conditions.extend(["associationType", "lifecycle"].map(|f| (f, request.parameters(f))));
        let named = path.iter().filter(|(_, value)| *value != ANY);
        conditions.extend(named.map(|(field, value)| (*field, vec![(*value).to_owned()])));

        let is_match = |stored: &&Map<String, Value>| {
            let text = |field: &str| stored.get(field).and_then(Value::as_str).unwrap_or_default();
            let is_met = |(field, values): &(&str, Vec<String>)| {
                values.is_empty() || values.iter().any(|value| value == text(field))
            };
            conditions.iter().all(is_met) && request.caller.may_describe(text("subject"))
        };
        let to_json = |stored: &Map<String, Value>| {
            let known = stored.iter().filter(|(name, _)| FIELDS.contains(&name.as_str()));
            Value::from_iter(known.map(|(name, value)| (name.clone(), value.clone())))
        };

        let page = request.page()?;
        self.follower()
            .read(|state| {
                Ok(page.select(state.associations().filter(is_match).map(to_json)).into())
            })
            .await
    }
}
