use serde_json::json;

use super::super::deletion::{Deletion, delete_version, hide_subject, purge_subject};
use super::super::schema::SchemaContent;
use super::*;

/// The records of a topic, each at the offset of its index.
#[derive(Default)]
struct TestLog {
    records: Vec<NewRecord>,
    state: RegistryState,
}

impl TestLog {
    fn append(&mut self, records: Vec<NewRecord>) {
        for record in records {
            self.state.apply(
                Offset(self.records.len() as i64),
                &record.key,
                record.value.as_deref(),
            );
            self.records.push(record);
        }
    }

    fn append_text(&mut self, key: &str, value: &str) {
        self.append(vec![NewRecord { key: key.into(), value: Some(value.into()) }]);
    }

    /// Returns the state that a start would load after compaction of the first `count` records.
    fn load_compacted(&self, count: usize) -> RegistryState {
        let mut state = RegistryState::default();
        for (index, record) in self.records.iter().enumerate() {
            let is_replaced =
                || self.records[index + 1..count].iter().any(|later| later.key == record.key);
            if index >= count || record.value.is_some() && !is_replaced() {
                state.apply(Offset(index as i64), &record.key, record.value.as_deref());
            }
        }
        state
    }
}

fn schema(text: &str) -> Schema {
    Schema::new(SchemaContent { text: text.into(), ..SchemaContent::default() }, None)
}

fn version_key(subject: &str, number: i32) -> String {
    String::from_utf8(RecordKey::Version(subject.into(), number).spelling()).unwrap()
}

/// Returns all that a client can learn about versions and ids.
fn answers(state: &RegistryState) -> (Vec<(&str, i32, i32, bool)>, i32) {
    let versions = state.versions_from("").map(|(name, v)| (name, v.number, v.id, v.is_deleted));
    (versions.collect(), state.highest_id())
}

#[test]
fn keys_have_confluents_spelling() {
    let spelled = |key: RecordKey| String::from_utf8(key.spelling()).unwrap();
    assert_eq!(
        version_key("a\"é", 2),
        r#"{"keytype":"SCHEMA","subject":"a\"é","version":2,"magic":1}"#
    );
    for (key, expected) in [
        (
            RecordKey::Setting(SettingKind::Config, String::new()),
            r#"{"keytype":"CONFIG","magic":0}"#,
        ),
        (
            RecordKey::Setting(SettingKind::Mode, "s".into()),
            r#"{"keytype":"MODE","subject":"s","magic":0}"#,
        ),
        (
            RecordKey::DeleteSubject("s".into()),
            r#"{"keytype":"DELETE_SUBJECT","subject":"s","magic":0}"#,
        ),
        (RecordKey::Note(String::new()), r#"{"keytype":"NOOP","magic":0 }"#),
    ] {
        assert_eq!(spelled(key), expected);
    }
}

#[test]
fn stored_hashes_are_fixed() {
    let schema = schema(r#""int""#);
    assert_eq!(schema.guid.to_text(), "ef524ea1-b91e-7317-3d93-8ade36c1db32");
    assert_eq!(Guid::parse(&schema.guid.to_text()), Some(schema.guid));
    assert_eq!(Guid::from_digest(&schema.digest).to_text(), "4566dd2b-a42d-a34d-6b10-7fc4ee788f08");
}

#[test]
fn records_of_other_registries_are_read_or_skipped() {
    let mut log = TestLog::default();
    let value =
        |id: i32| json!({ "id": id, "schema": id.to_string(), "references": null }).to_string();
    log.append_text(
        r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1,"seq":0,"node":1}"#,
        &value(1),
    );
    log.append_text(
        r#"{"keytype":"SCHEMA","subject":"a","version":2,"magic":1,"seq":0,"node":2}"#,
        &value(2),
    );
    log.append_text(
        r#"{"subject": ":.:b", "version": 1, "magic": 1, "keytype": "SCHEMA"}"#,
        &value(3),
    );
    log.append_text(r#"{"keytype":"CONTEXT","tenant":"default","context":".x","magic":0}"#, "{}");
    log.append_text(
        r#"{"keytype":"CONFIG","subject":null,"magic":0}"#,
        r#"{"compatibilityLevel":"FULL"}"#,
    );
    assert_eq!(answers(&log.state), (vec![("a", 1, 1, false), ("b", 1, 3, false)], 3));
    assert_eq!(log.state.unreadable(), None);

    let global = RecordKey::Setting(SettingKind::Config, String::new());
    assert_eq!(log.state.setting(SettingKind::Config, "").unwrap()["compatibilityLevel"], "FULL");
    assert_eq!(log.state.tombstones(&global).len(), 2);

    log.append_text(&version_key("c", 1), r#"{"id":9,"schemaType":"XML","schema":""}"#);
    log.append_text("not JSON", "");
    assert_eq!((log.state.unreadable(), log.state.highest_id()), (Some((2, Offset(5))), 9));
}

#[test]
fn an_id_with_two_schemas_is_a_conflict_until_one_is_gone() {
    let mut log = TestLog::default();
    for (subject, text) in [("a", "1"), ("b", "1"), (":.other:c", "2")] {
        log.append(vec![NewRecord::version(subject, 1, 7, &schema(text), false)]);
    }
    assert!(log.state.conflicts().is_empty());

    log.append(vec![NewRecord::version("d", 1, 7, &schema("2"), true)]);
    assert_eq!(Vec::from_iter(log.state.conflicts()), [&(String::new(), 7)]);

    log.append(delete_version(&log.state, "d", 1, Deletion::Permanent).unwrap());
    assert!(log.state.conflicts().is_empty());
}

/// Returns the records of a random change, as this registry or another one would write it.
fn random_change(state: &RegistryState, mut pick: impl FnMut(u64) -> u64) -> Vec<NewRecord> {
    let subject = ["a", "b"][pick(2) as usize];
    let last = state.versions(subject, Deleted::Included).next_back().map_or(0, |last| last.number);
    let number = 1 + pick(last as u64 + 1) as i32;
    let id = state.highest_id() + 1;
    let mut added = NewRecord::version(subject, last + 1, id, &schema(&id.to_string()), false);

    let records = match pick(8) {
        0 | 1 => Ok(vec![added, NewRecord::highest_id(id)]),
        2 => {
            added.key.insert(1, b' ');
            Ok(vec![added, NewRecord::highest_id(id)])
        }
        3 => delete_version(state, subject, number, Deletion::Soft),
        4 | 5 => delete_version(state, subject, number, Deletion::Permanent),
        6 => hide_subject(state, subject).map(|change| change.records),
        _ => purge_subject(state, subject).map(|change| change.records),
    };
    records.unwrap_or_default()
}

#[test]
fn compaction_changes_no_answer() {
    for seed in 1..=200_u64 {
        let mut random = seed;
        let mut pick = |count: u64| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (random >> 33) % count
        };

        // Confluent has soft-deleted three versions, and then cleared them.
        let mut log = TestLog::default();
        for number in 1..=3 {
            log.append(vec![NewRecord::version(
                "a",
                number,
                number,
                &schema(&number.to_string()),
                false,
            )]);
        }
        log.append(hide_subject(&log.state, "a").unwrap().records);
        log.append(vec![NewRecord::new(&RecordKey::ClearSubject("a".into()), &json!({}))]);

        for _ in 0..30 {
            log.append(random_change(&log.state, &mut pick));
        }
        for count in [log.records.len(), pick(log.records.len() as u64) as usize] {
            assert_eq!(answers(&log.load_compacted(count)), answers(&log.state), "seed {seed}");
        }
    }
}

#[test]
fn a_number_that_a_reference_names_is_not_free() {
    let mut log = TestLog::default();
    let references = [json!({ "name": "P", "subject": "part", "version": 4 })];
    let value = json!({ "id": 1, "schema": "", "references": references });
    log.append_text(&version_key("whole", 2), &value.to_string());

    let numbers = ["part", "parts", "whole"].map(|subject| log.state.last_version_number(subject));
    assert_eq!(numbers, [4, 0, 2]);
}
