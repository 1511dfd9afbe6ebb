//! Translates the routes of Confluent's REST interface into the registry's operations.

use corelog_record::SchemaKey;
use corelog_schema::{ALL_CONTEXTS, SchemaType};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::error::{RefusalCode, RegistryError, Result};
use crate::names::{context_name, context_prefix};
use crate::records::SettingKind;
use crate::request::ApiRequest;
use crate::schema::Guid;
use crate::service::Registry;
use crate::settings::Inherited;
use crate::state::{Deleted, RegistryState, Version, qualified_references};

/// The body of a successful response.
pub(crate) enum ApiResponse {
    Json(Value),
    /// A schema's bare text.
    Schema(String),
    NoContent,
}

impl Registry {
    /// Serves a request for `path`, which is still percent-encoded.
    pub(crate) async fn route(
        &self,
        path: &str,
        mut request: ApiRequest<'_>,
    ) -> Result<ApiResponse> {
        let decode = |segment: &str| String::from_utf8(percent_decode_str(segment).collect()).ok();
        let segments: Option<Vec<String>> =
            path.split('/').filter(|s| !s.is_empty()).map(decode).collect();
        let segments =
            segments.ok_or_else(|| RefusalCode::BadRequest.because("the path is malformed"))?;

        let segments = Vec::from_iter(segments.iter().map(String::as_str));
        let mut segments = &segments[..];
        if let ["contexts", name, rest @ ..] = segments {
            request.context = context_prefix(name);
            segments = rest;
        }

        let (request, caller) = (&request, &request.caller);
        let json = match (request.method, segments) {
            (_, ["subjects", subject, rest @ ..]) => {
                let subject = self.follow_alias(caller, request.subject(subject)).await?;
                return self.route_subject(request, &subject, rest).await;
            }
            ("GET", ["schemas", "ids", id, rest @ ..]) => {
                return self.route_id(request, id, rest).await;
            }
            ("DELETE", []) if !request.context.is_empty() => {
                self.delete_context(caller, &request.subject("")).await?;
                return Ok(ApiResponse::NoContent);
            }

            (_, ["config", scope @ ..]) => {
                self.route_setting(request, SettingKind::Config, scope).await?
            }
            (_, ["mode", scope @ ..]) => {
                self.route_setting(request, SettingKind::Mode, scope).await?
            }
            ("POST", ["compatibility", "subjects", subject, "versions", rest @ ..]) => {
                let subject = self.follow_alias(caller, request.subject(subject)).await?;
                self.route_check(request, &subject, rest).await?
            }

            ("GET" | "POST", []) => json!({}),
            ("GET", path) => self.route_read(request, path).await?,
            (_, ["subjects" | "contexts" | "schemas" | "compatibility"]) => {
                return Err(wrong_method());
            }
            _ => return Err(no_route()),
        };
        Ok(ApiResponse::Json(json))
    }

    /// Serves the reads that name neither a subject nor an id.
    async fn route_read(&self, request: &ApiRequest<'_>, path: &[&str]) -> Result<Value> {
        let caller = &request.caller;
        Ok(match path {
            ["subjects"] => {
                let prefix = request.subject_prefix(ALL_CONTEXTS);
                json!(self.list_subjects(caller, &prefix, request.listed(), request.page()?).await?)
            }
            ["contexts"] => {
                let prefix = request.parameter("contextPrefix");
                let contexts = self.list_contexts(caller).await?;
                json!(request.page()?.select(contexts.iter().filter(|c| c.starts_with(&prefix))))
            }

            ["schemas"] => {
                self.list_schemas(caller, &request.schema_filter()?, request.page()?).await?.into()
            }
            ["schemas", "types"] => json!(SchemaType::ALL),
            ["schemas", "guids", guid] => {
                let key = SchemaKey::Guid(Guid::parse(guid).ok_or_else(no_schema)?.0);
                without(self.schema_json(request, key).await?, &["subject", "version"])
            }
            ["schemas", "guids", guid, "ids"] => {
                let ids = match Guid::parse(guid) {
                    Some(guid) => self.ids_with_guid(caller, guid).await?,
                    None => Vec::new(),
                };
                let to_json = |(prefix, id): (String, i32)| json!({ "context": context_name(&prefix), "id": id });
                ids.into_iter().map(to_json).collect()
            }

            ["associations", "subjects", subject] => {
                let subject = request.subject(subject);
                self.list_associations(request, &[("subject", subject.as_str())]).await?
            }
            ["associations", "resources", id] => {
                self.list_associations(request, &[("resourceId", *id)]).await?
            }
            ["associations", "resources", namespace, name] => {
                let fields = [("resourceNamespace", *namespace), ("resourceName", *name)];
                self.list_associations(request, &fields).await?
            }

            ["v1", "metadata", "id"] => {
                let cluster = caller.image.cluster_id().map(|id| id.to_string());
                let clusters = json!({ "kafka-cluster": cluster, "schema-registry-cluster": "schema-registry" });
                json!({ "scope": { "path": [], "clusters": clusters } })
            }
            ["v1", "metadata", "version"] => {
                json!({ "version": env!("CARGO_PKG_VERSION"), "commitId": "corelog" })
            }
            ["v1", "metadata", "deployment"] => json!({ "attributes": [] }),
            _ => return Err(no_route()),
        })
    }

    /// Serves `/subjects/SUBJECT/…`. The caller may see the subject.
    async fn route_subject(
        &self,
        request: &ApiRequest<'_>,
        subject: &str,
        path: &[&str],
    ) -> Result<ApiResponse> {
        let (caller, deleted) = (&request.caller, request.deleted());
        let json = match (request.method, path) {
            ("POST", []) => {
                let (subject, version) =
                    self.look_up(caller, subject, request.schema()?, deleted).await?;
                self.describe(request, &subject, &version).await?
            }
            ("POST", ["versions"]) => {
                // A refusal of the format must not follow a change.
                let format = request.format()?;
                let version = self.register(caller, subject, request.registration()?).await?;
                let json = self.version_json(caller, subject, &version, &format).await?;
                without(json, &["subject", "deleted"])
            }

            ("DELETE", []) => {
                json!(self.delete_subject(caller, subject, request.deletion()).await?)
            }
            ("DELETE", ["versions", number]) => {
                let number = parse_version(number)?;
                json!(self.delete_version(caller, subject, number, request.deletion()).await?)
            }

            ("GET", ["versions"]) => {
                let numbers = self.follower().read(|state| list_versions(state, request, subject));
                json!(numbers.await?)
            }
            ("GET", ["metadata"]) => {
                let properties = request.parameters("key").into_iter();
                let properties = Vec::from_iter(properties.zip(request.parameters("value")));
                let version = self.latest_with_properties(subject, &properties, deleted).await?;
                self.describe(request, subject, &version).await?
            }
            ("GET", ["versions", number, "referencedby"]) => {
                let ids = self.referrers(caller, subject, parse_version(number)?, deleted).await?;
                json!(request.page()?.select(ids))
            }
            ("GET", ["versions", number] | ["versions", number, "schema"]) => {
                let (subject, version) =
                    self.find_version(caller, subject, parse_version(number)?, deleted).await?;
                let json = self.describe(request, &subject, &version).await?;
                if path.len() == 3 {
                    return Ok(bare_schema(&json));
                }
                json
            }

            (_, [] | ["versions" | "metadata"] | ["versions", _]) => return Err(wrong_method()),
            _ => return Err(no_route()),
        };
        Ok(ApiResponse::Json(json))
    }

    /// Serves `/schemas/ids/ID/…`.
    async fn route_id(
        &self,
        request: &ApiRequest<'_>,
        id: &str,
        path: &[&str],
    ) -> Result<ApiResponse> {
        let id = id.parse().map_err(|_| no_schema())?;
        let list = match path {
            [] => {
                let mut json = self.schema_json(request, SchemaKey::Id(id)).await?;
                if request.flag("fetchMaxId") {
                    json["maxId"] = self.follower().read(|s| Ok(s.highest_id())).await?.into();
                }
                return Ok(ApiResponse::Json(json));
            }
            ["schema"] => {
                return Ok(bare_schema(&self.schema_json(request, SchemaKey::Id(id)).await?));
            }
            [list @ ("subjects" | "versions")] => *list,
            _ => return Err(no_route()),
        };

        let subject = request.subject(&request.parameter("subject"));
        let versions =
            self.versions_with_id(&request.caller, id, &subject, request.deleted()).await?;
        let to_json = |(subject, version)| match list {
            "subjects" => json!(subject),
            _ => json!({ "subject": subject, "version": version }),
        };
        let mut items = Vec::from_iter(versions.into_iter().map(to_json));
        items.dedup();
        Ok(ApiResponse::Json(request.page()?.select(items).into()))
    }

    /// Returns the schema that an id or a GUID names, as one of its versions.
    async fn schema_json(&self, request: &ApiRequest<'_>, key: SchemaKey) -> Result<Value> {
        let subject = request.subject(&request.parameter("subject"));
        let (subject, version) = self.find_schema(&request.caller, key, &subject).await?;
        self.describe(request, &subject, &version).await
    }

    /// Returns a version in the form that the request's parameters select.
    async fn describe(
        &self,
        request: &ApiRequest<'_>,
        subject: &str,
        version: &Version,
    ) -> Result<Value> {
        request.refuse_parameters(&["findTags"])?;
        let mut json =
            self.version_json(&request.caller, subject, version, &request.format()?).await?;

        if let Some(references) = json.get_mut("references")
            && request.parameter("referenceFormat") == "qualified"
        {
            *references = json!(Vec::from_iter(qualified_references(subject, &version.schema)));
        }
        Ok(json)
    }

    /// Serves `/compatibility/subjects/SUBJECT/versions/…`.
    async fn route_check(
        &self,
        request: &ApiRequest<'_>,
        subject: &str,
        path: &[&str],
    ) -> Result<Value> {
        let against = match path {
            [] => None,
            [number] => Some(parse_version(number)?),
            _ => return Err(no_route()),
        };
        let is_verbose = request.flag("verbose");
        let reasons = match self.check(&request.caller, subject, request.schema()?, against).await {
            Err(error) if is_verbose && error.code == RefusalCode::InvalidSchema => {
                vec![error.message]
            }
            reasons => reasons?,
        };

        let mut json = json!({ "is_compatible": reasons.is_empty() });
        if is_verbose {
            json["messages"] = reasons.into();
        }
        Ok(json)
    }

    /// Serves `/config/…` and `/mode/…`.
    async fn route_setting(
        &self,
        request: &ApiRequest<'_>,
        kind: SettingKind,
        path: &[&str],
    ) -> Result<Value> {
        let scope = match path {
            [] => request.subject(""),
            [subject] => request.subject(subject),
            _ => return Err(no_route()),
        };

        let caller = &request.caller;
        match request.method {
            "GET" => {
                let names_context = path.is_empty() && !scope.is_empty();
                let inherits = names_context || request.flag("defaultToGlobal");
                let inherited = if inherits { Inherited::Included } else { Inherited::Hidden };
                self.get_setting(caller, kind, &scope, inherited).await
            }
            "PUT" => {
                let change = kind.parse_request(request.json(RefusalCode::BadRequest)?)?;
                self.put_setting(caller, &scope, &change, request.flag("force")).await
            }
            "DELETE" if kind == SettingKind::Mode && request.flag("recursive") => {
                self.delete_modes(caller, &scope).await
            }
            "DELETE" => self.delete_setting(caller, kind, &scope).await,
            _ => Err(wrong_method()),
        }
    }
}

/// Returns the numbers for `/subjects/SUBJECT/versions`.
fn list_versions(
    state: &RegistryState,
    request: &ApiRequest<'_>,
    subject: &str,
) -> Result<Vec<i32>> {
    let listed = request.listed();
    state.version(
        subject,
        None,
        if listed == Deleted::Only { Deleted::Included } else { listed },
    )?;

    let page = request.page()?;
    if request.flag("deletedAsNegative") {
        let signed = |v: &Version| if v.is_deleted { v.number.saturating_neg() } else { v.number };
        return Ok(page.select(state.versions(subject, Deleted::Included).map(signed)));
    }
    Ok(page.select(state.versions(subject, listed).map(|version| version.number)))
}

/// Parses a version in a path. Returns `None` for the latest.
fn parse_version(text: &str) -> Result<Option<i32>> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Some(number)),
        Ok(-1) => Ok(None),
        _ if text.eq_ignore_ascii_case("latest") => Ok(None),
        _ => {
            Err(RefusalCode::InvalidVersion
                .because("a version is a number from 1 on, or \"latest\""))
        }
    }
}

fn without(mut json: Value, names: &[&str]) -> Value {
    if let Some(fields) = json.as_object_mut() {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
    json
}

fn bare_schema(version: &Value) -> ApiResponse {
    ApiResponse::Schema(version["schema"].as_str().unwrap_or_default().to_owned())
}

fn no_schema() -> RegistryError {
    RefusalCode::NoSchema.because("Schema not found")
}

fn no_route() -> RegistryError {
    RefusalCode::NoRoute.because("the schema registry has no such route")
}

fn wrong_method() -> RegistryError {
    RefusalCode::WrongMethod.because("this route doesn't take this method")
}
