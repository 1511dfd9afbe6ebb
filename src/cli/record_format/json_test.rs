use super::*;

fn read_records(mut input: &[u8]) -> Result<Vec<JsonRecord>, String> {
    let mut reader = JsonRecordReader::default();
    let mut records = Vec::new();
    loop {
        match reader.read_record(&mut input) {
            Ok(Some(record)) => records.push(record),
            Ok(None) => return Ok(records),
            Err(error) => return Err(format!("{}: {error}", reader.line_number())),
        }
    }
}

#[test]
fn bytes_come_back_as_they_were_printed() {
    let every_byte = Bytes::from_iter(0..=u8::MAX);
    let texts = ["", "null", "\u{feff}a\r\n\0\t\"\\ü\u{2028}😀"];
    let values = texts.map(|text| Some(Bytes::from(text)));
    for bytes in values.into_iter().chain([None, Some(every_byte)]) {
        let mut object = JsonObject::new();
        insert_bytes(&mut object, "key", bytes.as_ref());
        insert_bytes(&mut object, "value", bytes.as_ref());

        let expected =
            JsonRecord { line: 1, key: bytes.clone(), value: bytes, ..JsonRecord::default() };
        let line = Value::Object(object).to_string();
        assert_eq!(read_records(line.as_bytes()), Ok(vec![expected]));
    }
}

#[test]
fn decoded_json_is_read_as_it_was_written() {
    let read = |line: &str| {
        let record = parse_record(line.as_bytes(), 1, &KeyOrValue::BOTH)?;
        Ok::<_, String>([record.key.unwrap(), record.value.unwrap()])
    };

    let value = r#"{"z":123456789012345678901234567890,"key_json":[1.10,"}"]}"#;
    let line =
        format!(r#" {{"offset":7,"value_json" : {value},"key_schema_id":1,"key_json":1.50}}"#);
    assert_eq!(read(&line).unwrap(), ["1.50", value]);
    assert_eq!(read(r#"{"key":"1","value_json":null}"#).unwrap(), ["1", "null"]);
    assert!(read(r#"{"value":"1","value_json":1}"#).unwrap_err().contains("both value and"));
}

#[test]
fn files_of_windows_are_read() {
    let text = "\u{feff}{\"value\":\"a\\r\"}\r\n \r\n\u{feff}{\"value\":\"b\"}";
    let records = read_records(text.as_bytes()).unwrap().into_iter();
    let parsed: Vec<_> = records.map(|r| (r.line, r.value.unwrap())).collect();
    assert_eq!(parsed, [(1, "a\r".into()), (3, "b".into())]);
    assert_eq!(read_records("\u{feff}".as_bytes()), Ok(Vec::new()));
    let error = read_records(b"{\"value\":\"K\xF6ln\"}").unwrap_err();
    assert!(error.starts_with("1: it is not UTF-8"), "{error}");
}

#[test]
fn a_wrong_line_is_named_with_its_fault() {
    for (line, expected) in [
        ("hello", "not JSON (expected value at column 1)"),
        (r#"{"value":"cut sh"#, "not JSON (EOF"),
        (r#"{"value":"a"}{"value":"b"}"#, "trailing characters"),
        ("[]", "a record is a JSON object"),
        (r#"{"key":"k"}"#, "it has no value"),
        (r#"{"kye":"k","value":"v"}"#, r#""kye" is unknown"#),
        (r#"{"value":{"a":1}}"#, "value must be text"),
        (r#"{"value":null,"value_hex":"00"}"#, "both value and"),
        (r#"{"value_json":{}}"#, "add --value-schema"),
        (r#"{"value_hex":"0"}"#, "two hex digits"),
        (r#"{"value_hex":"+1"}"#, "two hex digits"),
        (r#"{"value_hex":null}"#, "two hex digits"),
        (r#"{"value":"","partition":-1}"#, "partition must be"),
        (r#"{"value":"","partition":4294967296}"#, "partition must"),
        (r#"{"value":"","timestamp":1.5}"#, "timestamp must be"),
        (r#"{"value":"","topic":1}"#, "topic must be text"),
        (r#"{"value":"","headers":{}}"#, "headers must be a list"),
        (r#"{"value":"","headers":[{"value":""}]}"#, "header 1: it"),
    ] {
        let error = read_records(format!("{{\"value\":null}}\n\n{line}\n").as_bytes()).unwrap_err();
        assert!(error.starts_with("3: "), "{error}");
        assert!(error.contains(expected), "{line}: {error}");
    }
}
