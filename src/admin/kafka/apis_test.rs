//! Tests of the table of Kafka APIs.

use corelog_front::{ApiId, api_name};

use super::KAFKA_APIS;

/// The key, minimum version and maximum version of each API that ApiVersions must list.
const ADVERTISED_VERSIONS: [(i16, i16, i16); 76] = [
    (0, 0, 13),
    (1, 4, 18),
    (2, 1, 11),
    (3, 0, 13),
    (8, 2, 10),
    (9, 1, 10),
    (10, 0, 6),
    (11, 0, 9),
    (12, 0, 4),
    (13, 0, 5),
    (14, 0, 5),
    (15, 0, 6),
    (16, 0, 5),
    (17, 0, 1),
    (18, 0, 5),
    (19, 2, 7),
    (20, 1, 6),
    (21, 0, 2),
    (22, 0, 5),
    (23, 2, 4),
    (24, 0, 5),
    (25, 0, 4),
    (26, 0, 5),
    (27, 1, 2),
    (28, 0, 6),
    (29, 1, 3),
    (30, 1, 3),
    (31, 1, 3),
    (32, 1, 4),
    (33, 0, 2),
    (34, 1, 2),
    (35, 1, 5),
    (36, 0, 2),
    (37, 0, 3),
    (38, 1, 3),
    (39, 1, 2),
    (40, 1, 2),
    (41, 1, 3),
    (42, 0, 3),
    (43, 0, 2),
    (44, 0, 1),
    (45, 0, 1),
    (46, 0, 0),
    (47, 0, 0),
    (48, 0, 1),
    (49, 0, 1),
    (50, 0, 0),
    (51, 0, 0),
    (55, 0, 2),
    (57, 0, 2),
    (60, 0, 2),
    (61, 0, 0),
    (64, 0, 0),
    (65, 0, 0),
    (66, 0, 2),
    (68, 0, 1),
    (69, 0, 1),
    (74, 0, 1),
    (75, 0, 0),
    (76, 1, 1),
    (77, 1, 1),
    (78, 1, 2),
    (79, 1, 2),
    (88, 0, 1),
    (89, 0, 1),
    (90, 0, 1),
    (91, 0, 0),
    (92, 0, 0),
    (93, 0, 0),
    (20_000, 0, 0),
    (20_001, 0, 0),
    (20_002, 0, 0),
    (20_003, 0, 0),
    (20_004, 0, 0),
    (20_005, 0, 0),
    (20_006, 0, 0),
];

#[test]
fn the_table_is_sorted_known_and_what_was_promised() {
    let table = KAFKA_APIS.rows();
    assert!(table.is_sorted_by(|a, b| a.key < b.key));

    for api in table {
        let metric_label = api_name(ApiId::kafka(api.key.number()));
        assert_eq!(metric_label, format!("{:?}", api.key));
        let codec_versions = api.key.versions();
        assert!(
            codec_versions.contains(api.versions.start())
                && codec_versions.contains(api.versions.end())
        );
    }

    let served: Vec<(i16, i16, i16)> = KAFKA_APIS
        .advertised_versions()
        .iter()
        .map(|api| (api.api_key, api.min_version, api.max_version))
        .collect();
    assert_eq!(served, ADVERTISED_VERSIONS);
}
