//! Freezes the encoding of the messages of version 2.

use super::native_test::{joined, meta_of};
use super::v2::*;
use super::*;

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

/// Checks that a message encodes to the frozen bytes, and decodes to itself.
macro_rules! check {
    ($type:ident, $message:expr, $golden:expr) => {{
        let message: $type = $message;
        let frame = joined(&encode(7, 0, &message, Vec::new()).unwrap());
        let meta = meta_of(&frame).unwrap();
        let read = meta.read::<$type>().unwrap();
        let read = rkyv::deserialize::<$type, rkyv::rancor::Failure>(read).unwrap();
        assert_eq!(read, message);
        assert_eq!(hex(&frame), $golden, "{message:?}");
    }};
}
pub(super) use check;

fn part() -> v1::FetchPart {
    v1::FetchPart { topic: [9; 16], partition: 1, epoch: -1, offset: 42, bytes_max: 65536 }
}

fn fetched() -> FetchedPart {
    FetchedPart {
        last_stable: 49,
        aborted: vec![AbortedTxn { producer: 7, first: 44 }],
        error: 0,
        high_watermark: 50,
        log_start: 3,
        position: 0,
        bytes: 5,
    }
}

#[test]
fn requests_are_frozen() {
    check!(
        FetchRequest,
        FetchRequest {
            isolation: READ_COMMITTED,
            wait_max_ms: 500,
            bytes_min: 1,
            bytes_max: 65536,
            parts: vec![part()],
        },
        concat!(
            "634c0100070002000700000000000000400000002800000000000000f3cc73",
            "380909090909090909090909090909090901000000ffffffff2a0000000000",
            "00000000010000000000f4010000010000000000010001000000c8ffffff01",
            "000000"
        )
    );

    check!(
        SubscribeRequest,
        SubscribeRequest {
            isolation: READ_COMMITTED,
            credit_bytes: 1 << 20,
            bytes_max: 65536,
            parts: vec![part()]
        },
        concat!(
            "634c0100080002000700000000000000400000002800000000000000004c75",
            "e10909090909090909090909090909090901000000ffffffff2a0000000000",
            "0000000001000000000000001000000000000000010001000000c8ffffff01",
            "000000"
        )
    );

    check!(
        ListOffsetsRequest,
        ListOffsetsRequest {
            isolation: READ_COMMITTED,
            parts: vec![v1::ListOffsetsPart { topic: [9; 16], partition: 1, epoch: -1, time: -1 }],
        },
        concat!(
            "634c01000b00020007000000000000002c00000020000000000000007b1304",
            "670909090909090909090909090909090901000000ffffffffffffffffffff",
            "ffff01000000dcffffff0100000000000000"
        )
    );
}

#[test]
fn responses_are_frozen() {
    check!(
        FetchResponse,
        FetchResponse { parts: vec![fetched()] },
        concat!(
            "634c010107000200070000000000000048000000400000000000000077cf5f",
            "4307000000000000002c000000000000000000000000000000320000000000",
            "0000310000000000000003000000000000000000000005000000c8ffffff01",
            "000000d0ffffff010000000000000000000000"
        )
    );

    check!(
        SubscribeResponse,
        SubscribeResponse { error: 0, parts: vec![PushedPart { part: 3, fetched: fetched() }] },
        concat!(
            "634c0101080002000700000000000000540000004800000000000000238d02",
            "db07000000000000002c000000000000000300000000000000000000000000",
            "00003200000000000000310000000000000003000000000000000000000005",
            "000000c0ffffff0100000000000000c4ffffff010000000000000000000000",
            "00000000"
        )
    );

    check!(
        ListOffsetsResponse,
        ListOffsetsResponse {
            parts: vec![v1::ListedPart { error: 0, offset: 42, time: 1_700_000_000_000, epoch: 3 }],
        },
        concat!(
            "634c01010b0002000700000000000000280000002000000000000000c58a36",
            "7b00000000000000002a000000000000000068e5cf8b010000030000000000",
            "0000e0ffffff010000000000000000000000"
        )
    );
}

#[test]
fn the_login_is_frozen() {
    check!(
        LoginRequest,
        LoginRequest { mechanism: "SCRAM-SHA-256".into(), token: b"token".to_vec() },
        concat!(
            "634c0100010002000700000000000000240000001400000000000000ee99ca",
            "60534352414d2d5348412d323536746f6b656e00008d000000ecfffffff1ff",
            "ffff05000000000000000000000000000000"
        )
    );

    check!(
        LoginResponse,
        LoginResponse {
            error: 33,
            message: "no".into(),
            token: b"token".to_vec(),
            mechanisms: vec!["PLAIN".into()],
            lifetime_ms: 3000,
        },
        concat!(
            "634c0101010002000700000000000000380000001000000000000000b08743",
            "b5746f6b656e000000504c41494effffff210000006e6fffffffffffffe4ff",
            "ffff05000000e4ffffff0100000000000000b80b0000000000000000000000",
            "000000"
        )
    );
}

pub(super) fn metadata() -> (MetadataRequest, MetadataResponse) {
    let request =
        MetadataRequest { topics: Some(vec!["orders".into()]), create: false, watch: true };

    let response = MetadataResponse {
        error: 0,
        message: String::new(),
        nodes: vec![Node {
            id: 2,
            host: "two.example.test".into(),
            port: 9192,
            cores: 4,
            is_up: true,
        }],
        topics: vec![Topic {
            name: "orders".into(),
            id: [9; 16],
            error: 0,
            generation: 17,
            partition_count: 6,
            partitions: vec![v1::Partition { index: 5, leader: 2, epoch: 3, core: 1 }],
        }],
    };
    (request, response)
}

#[test]
fn metadata_is_frozen() {
    let (request, response) = metadata();
    check!(
        MetadataRequest,
        request,
        concat!(
            "634c0100020002000700000000000000180000000800000000000000e6fc7f",
            "4d6f7264657273ffff01000000f4ffffff0100000000010000000000000000",
            "0000"
        )
    );
    check!(
        MetadataResponse,
        response,
        concat!(
            "634c01010200020007000000000000008c000000700000000000000023a13f",
            "ba74776f2e6578616d706c652e746573740200000090000000ecffffffe823",
            "04000100000005000000020000000300000001000000000000006f72646572",
            "73ffff09090909090909090909090909090909000000000000000011000000",
            "0000000006000000c0ffffff010000000000000000000000ffffffffffffff",
            "ff94ffffff01000000b4ffffff0100000000000000"
        )
    );
}

#[test]
fn sizes_and_alignments_are_frozen() {
    macro_rules! sizes {
        ($($type:ty),*) => {[$((
            size_of::<<$type as rkyv::Archive>::Archived>(),
            align_of::<<$type as rkyv::Archive>::Archived>()
        )),*]};
    }

    let layouts = sizes!(
        FetchRequest,
        FetchedPart,
        AbortedTxn,
        SubscribeRequest,
        PushedPart,
        ListOffsetsRequest,
        Node,
        Topic
    );
    assert_eq!(layouts, [(24, 4), (48, 8), (16, 8), (24, 8), (56, 8), (12, 4), (20, 4), (56, 8)]);
}
