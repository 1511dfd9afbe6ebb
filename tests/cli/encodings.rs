//! Files of settings and lines for `produce`, as editors and shells save them.

mod terminal;

use super::certificates::Site;
use super::*;

/// The same text in each encoding, with its name.
pub(super) fn saved(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let windows = text.replace('\n', "\r\n");
    let marked = format!("\u{feff}{windows}");
    let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect();
    vec![
        ("utf-8", text.into()),
        ("crlf", windows.clone().into()),
        ("bom", marked.clone().into()),
        ("utf-16le", utf16(u16::to_le_bytes)),
        ("utf-16be", utf16(u16::to_be_bytes)),
        ("latin-1", windows.chars().map(|c| c as u8).collect()),
    ]
}

/// Runs `config check` with these arguments, and expects it to fail. Runs each command that it
/// names, and returns its messages.
fn check_and_repair(site: &Site, arguments: &str) -> String {
    let (code, _, error) = site.run(&format!("config check {arguments}"));
    assert_eq!(code, 2, "{error}");

    for (_, command) in error.lines().filter_map(|line| line.rsplit_once("un: ")) {
        let shell = Command::new("sh").args(["-c", command]).current_dir(site.dir.path()).status();
        assert!(shell.unwrap().success(), "{command}");
    }
    error
}

/// Returns the rack and the number of partitions that a file sets.
fn rack_and_partitions(site: &Site, file: &str) -> [Value; 2] {
    let (code, out, error) = site.run(&format!("config explain {file} --format json"));
    assert_eq!(code, 0, "{error}");

    let rows: Vec<Value> = serde_json::from_str(&out).unwrap();
    let value = |name: &str| rows.iter().find(|row| row["name"] == name).unwrap()["value"].clone();
    [value("rack"), value("broker.num.partitions")]
}

#[test]
fn a_file_of_settings_is_read_the_same_or_refused_with_its_conversion() {
    let site = Site::new();

    for (file, text) in [
        ("file", "rack = \"Köln\" # Büro\n# Büro\n[broker]\n\"num.partitions\" = 3\n"),
        ("a.properties", "broker.rack=Köln\n# Büro\nnum.partitions=3\n"),
    ] {
        for (encoding, bytes) in saved(text) {
            fs::write(site.dir.path().join(file), bytes).unwrap();
            if encoding == "latin-1" {
                let error = check_and_repair(&site, &format!("--config {file}"));
                assert!(
                    error.contains("line 1 is not UTF-8") && !error.contains("line 2"),
                    "{error}"
                );
            }
            assert_eq!(rack_and_partitions(&site, file), ["Köln", "3"], "{encoding}: {text}");
        }
    }
}

#[test]
fn the_named_command_gives_a_file_the_values_that_it_had_in_0_6() {
    let site = Site::new();
    let unmarked =
        "rack = 'ö'\nbroker.num.partitions = 3".encode_utf16().flat_map(u16::to_le_bytes);
    let unmarked: Vec<u8> = unmarked.collect();

    let marked = "\u{feff}num.partitions = 3\r\nrack = 'ö'\r\n";
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let with_tls = b"ssl.client.auth = 'none'\nrack = 1.10\nbroker.num.partitions = 3\n";

    let cases: [(&str, &[u8], &str, &str); 8] = [
        ("marked.toml", marked.as_bytes(), "marked.toml", "ö"),
        ("utf16.toml", &utf16, "utf16.toml", "ö"),
        ("tls.toml", with_tls, "tls.toml", "1.10"),
        ("a.conf", b"broker.rack=a\nnum.partitions=3\n", "a.conf.properties", "a"),
        ("b.toml", b"rack = 1.10\nnum.partitions = 3 # few\n", "b.toml", "1.10"),
        ("c.properties", b"rack = 'c' # near\nnum.partitions = 3\n", "c.properties.toml", "c"),
        ("d.toml", &unmarked, "d.toml", "ö"),
        ("e.properties", b"rack=\xC3\xB6\nnum.partitions=3\nother=\x80\n", "e.properties", "ö"),
    ];
    for (file, bytes, new_name, rack) in cases {
        fs::write(site.dir.path().join(file), bytes).unwrap();
        check_and_repair(&site, file);
        assert_eq!(rack_and_partitions(&site, new_name), [rack, "3"], "{file}");
    }
    assert!(site.text("e.properties").ends_with("other=€\n"));
}

#[test]
fn one_check_names_all_files_and_no_secret() {
    let site = Site::new();
    let put = |name, bytes: &[u8]| fs::write(site.dir.path().join(name), bytes).unwrap();
    put("a.toml", b"rack = 'K\xF6ln'\nsasl.admin_password_file = 'password'\n");
    put("password", b"hunter\xF6\n");
    put("keys", br#"{"accessKey": "id", "secretKey": "hunter2"}"#);

    let error = check_and_repair(&site, "a.toml -s tier.credentials=file:keys");
    for part in ["a.toml, line 1 is not UTF-8", "password: line 1 is not UTF-8", "keys.json"] {
        assert!(error.contains(part) && !error.contains("hunter"), "{error}");
    }

    assert_eq!(site.text("password"), "hunterö\n");
    site.check("config check a.toml -s tier.credentials=file:keys.json", 0, "");
}

#[test]
fn lines_are_produced_the_same_however_they_were_saved() {
    let broker = Broker::start();
    let json = "{\"key\":\"jörg\",\"value\":\"a\"}\n{\"key\":\"jörg\",\"value\":\"b\"}\n";
    let mut expected = String::new();

    for (format, text) in [("%k:%v\\n", "jörg:a\njörg:b\n"), ("json", json)] {
        for (encoding, bytes) in saved(text) {
            let mut produce = vec!["produce", "t", "-f", format];
            if encoding == "latin-1" {
                produce.extend(["--encoding", "latin-1"]);
            }

            let (code, _, error) = run_with_bytes(&broker.address, &produce, &bytes);
            assert_eq!(code, 0, "{encoding}: {error}");
            expected += "jörg=a\njörg=b\n";
        }
    }

    let consume = ["consume", "t", "-e", "-f", "%k=%v\\n"];
    assert_eq!(broker.run(&consume, "").1, expected);
}

#[test]
fn binary_records_stay_as_they_are() {
    let broker = Broker::start();
    let produce = |arguments: &[&str], bytes: &[u8]| {
        let arguments = [&["produce", "t"], arguments].concat();
        let (code, _, error) = run_with_bytes(&broker.address, &arguments, bytes);
        assert_eq!(code, 0, "{error}");
    };

    produce(&[], b"K\xF6ln\n\x08\x96\x01\n\xEF\xBB\xBF\xFC\r");
    produce(&["--encoding", "binary"], b"\xFF\xFEa\r\n");

    let (_, out, _) = broker.run(&["consume", "t", "-e", "--format", "json"], "");
    let value = |line| serde_json::from_str::<Value>(line).unwrap()["value_hex"].take();
    let values: Vec<Value> = out.lines().map(value).collect();
    assert_eq!(values, ["4bf66c6e", "089601", "efbbbffc0d", "fffe610d"]);
}
