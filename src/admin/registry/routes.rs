//! Translates the routes of Confluent's REST interface into the registry's operations.

use corelog_schema::{SchemaKey, SchemaType};
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::deletion::Deletion;
use super::error::{RefusalCode, Result};
use super::names::qualify;
use super::permissions::Caller;
use super::reads::ListFilter;
use super::records::SettingKind;
use super::registration::SchemaRequest;
use super::schema::Guid;
use super::service::Registry;
use super::state::Deleted;

/// The number of schemas in a list whose request has no `limit`.
const LISTED_SCHEMAS_DEFAULT: usize = 1000;
/// The most values in a request's JSON. Each may take 640 bytes while the body is parsed.
const BODY_VALUES_MAX: usize = 10_000;

/// A request that was authenticated and read.
pub(super) struct ApiRequest<'a> {
    pub(super) caller: Caller,
    pub(super) method: &'a str,
    /// The query string, still percent-encoded.
    pub(super) query: &'a str,
    pub(super) body: &'a [u8],
    /// The prefix of the context that the path has named, or else empty.
    pub(super) context: String,
}

/// The body of a successful response.
pub(super) enum ApiResponse {
    Json(Value),
    /// A schema's bare text.
    Schema(String),
}

impl ApiRequest<'_> {
    /// Returns a parameter of the query. A missing one is empty.
    fn parameter(&self, name: &str) -> String {
        let mut pairs = form_urlencoded::parse(self.query.as_bytes());
        pairs.find(|(key, _)| key == name).map(|(_, value)| value.into_owned()).unwrap_or_default()
    }

    fn flag(&self, name: &str) -> bool {
        self.parameter(name).eq_ignore_ascii_case("true")
    }

    fn deleted(&self) -> Deleted {
        if self.flag("deleted") { Deleted::Included } else { Deleted::Hidden }
    }

    fn deletion(&self) -> Deletion {
        if self.flag("permanent") { Deletion::Permanent } else { Deletion::Soft }
    }

    fn subject(&self, name: &str) -> String {
        qualify(name, &self.context)
    }

    /// Returns the conditions of a list. A negative limit means the default.
    fn filter(&self, default_limit: usize) -> ListFilter {
        let prefix = self.parameter("subjectPrefix");
        ListFilter {
            subject_prefix: self.subject(prefix.trim_start_matches(":*:")),
            deleted: self.deleted(),
            offset: self.parameter("offset").parse().unwrap_or(0),
            limit: self
                .parameter("limit")
                .parse()
                .ok()
                .filter(|limit| *limit > 0)
                .unwrap_or(default_limit),
        }
    }

    /// Parses the body. One that is JSON of the wrong shape gets the code `invalid`.
    fn json<T: DeserializeOwned>(&self, invalid: RefusalCode) -> Result<T> {
        let body = self.body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(self.body);
        if count_json_values(body) > BODY_VALUES_MAX {
            let message =
                format!("a request has at most {BODY_VALUES_MAX} JSON values beside its schema");
            return Err(RefusalCode::TooLarge.because(message));
        }

        serde_json::from_slice(body).map_err(|error| {
            let code = if error.is_data() { invalid } else { RefusalCode::BadRequest };
            code.because(super::checker::shorten(&format!(
                "the request's body is invalid: {error}"
            )))
        })
    }

    fn schema(&self) -> Result<SchemaRequest> {
        self.json(RefusalCode::InvalidSchema)
    }
}

impl Registry {
    /// Serves a request for `path`, which is still percent-encoded.
    pub(super) async fn route(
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
            request.context = format!(":.{}:", name.trim_matches(':').trim_start_matches('.'));
            segments = rest;
        }

        let (request, caller) = (&request, &request.caller);
        let all = request.filter(usize::MAX);
        let json = match (request.method, segments) {
            (_, ["subjects", subject, rest @ ..]) => {
                return self.route_subject(request, &request.subject(subject), rest).await;
            }
            ("GET", ["schemas", "ids", id, rest @ ..]) => {
                return self.route_id(request, id, rest).await;
            }
            (_, ["config", scope @ ..]) => {
                self.route_setting(request, SettingKind::Config, scope).await?
            }
            (_, ["mode", scope @ ..]) => {
                self.route_setting(request, SettingKind::Mode, scope).await?
            }
            ("POST", ["compatibility", "subjects", subject, "versions", rest @ ..]) => {
                self.route_check(request, &request.subject(subject), rest).await?
            }
            ("GET" | "POST", []) => json!({}),
            ("GET", ["subjects"]) => json!(self.list_subjects(caller, &all).await?),
            ("GET", ["contexts"]) => json!(self.list_contexts(caller, &all).await?),
            ("GET", ["schemas"]) => {
                let filter = request.filter(LISTED_SCHEMAS_DEFAULT);
                self.list_schemas(caller, &filter, request.flag("latestOnly")).await?.into()
            }
            ("GET", ["schemas", "types"]) => json!(SchemaType::ALL),
            ("GET", ["schemas", "guids", guid]) => {
                let guid = Guid::parse(guid)
                    .ok_or_else(|| RefusalCode::NoSchema.because("Schema not found"))?;
                self.schema_json(request, SchemaKey::Guid(guid.0)).await?
            }
            // New serializers ask which subject a topic is tied to. None is.
            ("GET", ["associations", "resources", ..]) => json!([]),
            (_, ["subjects" | "contexts" | "schemas" | "compatibility"]) => {
                return Err(wrong_method());
            }
            _ => return Err(no_route()),
        };
        Ok(ApiResponse::Json(json))
    }

    /// Serves `/subjects/SUBJECT/…`.
    async fn route_subject(
        &self,
        request: &ApiRequest<'_>,
        subject: &str,
        path: &[&str],
    ) -> Result<ApiResponse> {
        let caller = &request.caller;
        caller.require_describe(subject)?;
        let (deleted, format) = (request.deleted(), request.parameter("format"));
        let all = request.filter(usize::MAX);

        let json = match (request.method, path) {
            ("POST", []) => {
                let version =
                    self.look_up(caller, subject, request.schema()?.content, deleted).await?;
                self.version_json(caller, subject, &version, &format).await?
            }
            ("POST", ["versions"]) => self.route_registration(request, subject).await?,
            ("DELETE", []) => {
                json!(self.delete_subject(caller, subject, request.deletion()).await?)
            }
            ("DELETE", ["versions", number]) => {
                let number = parse_version(number)?;
                json!(self.delete_version(caller, subject, number, request.deletion()).await?)
            }
            ("GET", ["versions"]) => {
                let numbers = self.follower().read(|state| {
                    state.version(subject, None, deleted)?;
                    Ok(all.page(state.versions(subject, deleted).map(|version| version.number)))
                });
                json!(numbers.await?)
            }
            ("GET", ["versions", number, "referencedby"]) => {
                let ids = self.referrers(caller, subject, parse_version(number)?, deleted).await?;
                json!(all.page(ids.into_iter()))
            }
            ("GET", ["versions", number] | ["versions", number, "schema"]) => {
                let number = parse_version(number)?;
                let version =
                    self.follower().read(|state| state.version(subject, number, deleted).cloned());
                let json = self.version_json(caller, subject, &version.await?, &format).await?;
                if path.len() == 3 {
                    return Ok(bare_schema(&json));
                }
                json
            }
            (_, [] | ["versions"] | ["versions", _]) => return Err(wrong_method()),
            _ => return Err(no_route()),
        };
        Ok(ApiResponse::Json(json))
    }

    /// Serves a registration. The response has the schema only if that has inherited a contract,
    /// because clients cache it in place of their own.
    async fn route_registration(&self, request: &ApiRequest<'_>, subject: &str) -> Result<Value> {
        let body = request.schema()?;
        let contract = (body.content.metadata.is_absent(), body.content.rule_set.is_absent());
        let version = self.register(&request.caller, subject, body).await?;

        let stored = &version.schema.content;
        if contract != (stored.metadata.is_absent(), stored.rule_set.is_absent()) {
            return self
                .version_json(&request.caller, subject, &version, &request.parameter("format"))
                .await;
        }
        Ok(
            json!({ "id": version.id, "version": version.number, "guid": version.schema.guid.to_text() }),
        )
    }

    /// Serves `/schemas/ids/ID/…`.
    async fn route_id(
        &self,
        request: &ApiRequest<'_>,
        id: &str,
        path: &[&str],
    ) -> Result<ApiResponse> {
        let id = id.parse().map_err(|_| RefusalCode::NoSchema.because("Schema not found"))?;
        let list = match path {
            [] => return self.schema_json(request, SchemaKey::Id(id)).await.map(ApiResponse::Json),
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
        Ok(ApiResponse::Json(request.filter(usize::MAX).page(items.into_iter()).into()))
    }

    /// Returns the schema that an id or a GUID names, without what belongs to one of its versions.
    async fn schema_json(&self, request: &ApiRequest<'_>, key: SchemaKey) -> Result<Value> {
        let caller = &request.caller;
        let subject = request.subject(&request.parameter("subject"));
        let (subject, version) = self.find_schema(caller, key, &subject).await?;

        let mut json =
            self.version_json(caller, &subject, &version, &request.parameter("format")).await?;
        if let Some(fields) = json.as_object_mut() {
            fields.retain(|name, _| !matches!(name.as_str(), "subject" | "version" | "deleted"));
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
        request.caller.require_describe(subject)?;
        let against = match path {
            [] => None,
            [number] => Some(parse_version(number)?),
            _ => return Err(no_route()),
        };
        let reasons =
            self.check(&request.caller, subject, request.schema()?.content, against).await?;

        let mut json = json!({ "is_compatible": reasons.is_empty() });
        if request.flag("verbose") {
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
                let inherits = path.is_empty() || request.flag("defaultToGlobal");
                self.get_setting(caller, kind, &scope, inherits).await
            }
            "PUT" => {
                let value = kind.parse_request(&request.json(RefusalCode::BadRequest)?)?;
                self.put_setting(caller, kind, &scope, value, request.flag("force")).await
            }
            "DELETE" => self.delete_setting(caller, kind, &scope).await,
            _ => Err(wrong_method()),
        }
    }
}

/// Counts the values in JSON without parsing it, by the brackets and commas outside of strings.
fn count_json_values(json: &[u8]) -> usize {
    let mut count = 0;
    let mut is_in_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => drop(bytes.next()),
            b'"' => is_in_string = !is_in_string,
            b'{' | b'[' | b',' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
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

fn bare_schema(version: &Value) -> ApiResponse {
    ApiResponse::Schema(version["schema"].as_str().unwrap_or_default().to_owned())
}

fn no_route() -> super::error::RegistryError {
    RefusalCode::NoRoute.because("the schema registry has no such route")
}

fn wrong_method() -> super::error::RegistryError {
    RefusalCode::WrongMethod.because("this route doesn't take this method")
}
