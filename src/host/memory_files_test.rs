//! Tests the readings of made-up `/proc` and `/sys` trees.

use super::*;

const MEMINFO: (&str, &str) = ("proc/meminfo", "MemTotal: 8 kB\nMemAvailable: 6 kB\n");
const HOST: (u64, u64) = (8192, 6144);

/// Creates these files below a root, and returns the result of `reading` for it.
fn read_tree<T>(files: &[(&str, &str)], reading: fn(&Path) -> T) -> T {
    let thread = std::thread::current().id();
    let name = format!("corelog-memory-{}-{thread:?}", std::process::id());
    let root = std::env::temp_dir().join(name);
    for (path, text) in files {
        let path = root.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    let result = reading(&root);
    let _ = fs::remove_dir_all(&root);
    result
}

fn check(files: &[(&str, &str)], expected: u64) {
    assert_eq!(read_tree(files, memory_limit_bytes), expected, "{files:?}");
}

/// Returns the total and the available bytes of each pool.
fn pools(files: &[(&str, &str)]) -> Option<Vec<(u64, u64)>> {
    let pools = read_tree(files, |root| memory_pools(&KernelFiles::new(root)))?.into_iter();
    Some(pools.map(|pool| (pool.total_bytes, pool.available_bytes)).collect())
}

#[test]
fn the_least_limit_holds() {
    let host = ("proc/meminfo", "MemFree: 1 kB\nMemTotal:       4096 kB\n");
    check(&[host], 4 << 20);

    let cgroup_v2 = ("proc/self/cgroup", "0::/system/broker\n");
    let unlimited = ("sys/fs/cgroup/system/broker/memory.max", "max\n");
    check(&[host, cgroup_v2, unlimited], 4 << 20);
    let parent = ("sys/fs/cgroup/system/memory.max", "1048576\n");
    check(&[host, cgroup_v2, unlimited, parent], 1 << 20);

    // In a container, the group's path doesn't exist, and the root of the mount is the
    // container's group.
    let container = ("sys/fs/cgroup/memory.max", "2097152\n");
    check(&[host, cgroup_v2, container], 2 << 20);

    let cgroup_v1 = ("proc/self/cgroup", "3:cpu:/x\n2:memory:/x\n");
    let limit = ("sys/fs/cgroup/memory/x/memory.limit_in_bytes", "3145728\n");
    check(&[host, cgroup_v1, limit], 3 << 20);

    check(&[], u64::MAX);
}

#[test]
fn each_limited_group_of_v2_is_a_pool() {
    let files = [
        MEMINFO,
        ("proc/self/cgroup", "0::/system/broker\n"),
        ("sys/fs/cgroup/cgroup.controllers", "memory\n"),
        ("sys/fs/cgroup/system/broker/memory.max", "max\n"),
        ("sys/fs/cgroup/system/broker/memory.high", "3000\n"),
        ("sys/fs/cgroup/system/broker/memory.current", "1000\n"),
        ("sys/fs/cgroup/system/broker/memory.stat", "file 9\ninactive_file 200\n"),
        ("sys/fs/cgroup/system/memory.max", "4000\n"),
        ("sys/fs/cgroup/system/memory.current", "3900\n"),
    ];

    assert_eq!(pools(&files), Some(vec![HOST, (3000, 2200), (4000, 100)]));
    assert_eq!(pools(&files[..4]), Some(vec![HOST]));
    assert_eq!(pools(&files[..5]), None, "the usage is not known");
    assert_eq!(pools(&files[..2]), None, "the groups are not mounted");
    assert_eq!(pools(&files[1..]), None, "the host's memory is not known");
}

#[test]
fn a_container_counts_on_limits_above_its_own_group() {
    let v2 = [
        MEMINFO,
        ("proc/self/cgroup", "0::/\n"),
        ("sys/fs/cgroup/cgroup.controllers", "memory\n"),
        ("sys/fs/cgroup/cgroup.type", "domain\n"),
        ("sys/fs/cgroup/memory.current", "500\n"),
        ("sys/fs/cgroup/memory.max", "2000\n"),
    ];
    assert_eq!(pools(&v2), Some(vec![HOST, (2000, 1500)]));
    assert_eq!(pools(&v2[..5]), None);

    let v1 = [
        MEMINFO,
        ("proc/self/cgroup", "4:memory:/pod/broker\n0::/\n"),
        ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
        ("sys/fs/cgroup/memory/memory.usage_in_bytes", "500\n"),
        ("sys/fs/cgroup/memory/memory.stat", "hierarchical_memory_limit 2000\n"),
    ];
    assert_eq!(pools(&v1), None);
    let own_limit = ("sys/fs/cgroup/memory/memory.limit_in_bytes", "2000\n");
    let limited = [&v1[..], &[own_limit]].concat();
    assert_eq!(pools(&limited), Some(vec![HOST, (2000, 1500)]));
}

#[test]
fn swapped_memory_is_not_available_and_an_unreadable_limit_is_not_absent() {
    let status = ("proc/self/status", "VmSwap:\t 2 kB\n");
    assert_eq!(pools(&[MEMINFO, status]), Some(vec![(8192, 4096)]));

    let unreadable = [
        MEMINFO,
        ("proc/self/cgroup", "0::/broker\n"),
        ("sys/fs/cgroup/cgroup.controllers", "memory\n"),
        ("sys/fs/cgroup/broker/memory.max/a-directory-fails-the-read", ""),
    ];
    assert_eq!(pools(&unreadable), None);
}

#[test]
fn the_allowed_numa_nodes_are_a_pool_unless_all_are_allowed() {
    let with_allowed = |status| {
        pools(&[
            MEMINFO,
            ("proc/self/status", status),
            ("sys/devices/system/node/has_memory", "0-1\n"),
            (
                "sys/devices/system/node/node1/meminfo",
                "Node 1 MemTotal: 4 kB\nNode 1 MemFree: 1 kB\nNode 1 Inactive(file): 1 kB\n",
            ),
        ])
    };

    assert_eq!(with_allowed("Mems_allowed_list:\t1\n"), Some(vec![HOST, (4096, 2048)]));
    assert_eq!(with_allowed("Mems_allowed_list:\t0-1\n"), Some(vec![HOST]));
}

#[test]
fn sockets_of_both_address_families_are_counted() {
    let files = [
        ("proc/self/net/sockstat", "UDP: inuse 9\nTCP: inuse 5 orphan 1\n"),
        ("proc/self/net/sockstat6", "TCP6: inuse 2\n"),
    ];
    assert_eq!(read_tree(&files, |root| tcp_socket_count(&KernelFiles::new(root))), 7);
}

#[test]
fn memory_high_and_the_allowed_numa_nodes_are_preferred_and_no_limit() {
    let host = [
        MEMINFO,
        ("proc/self/cgroup", "0::/system/broker\n"),
        ("sys/fs/cgroup/system/broker/memory.high", "max\n"),
        ("proc/self/status", "Mems_allowed_list:\t0-1\n"),
        ("sys/devices/system/node/has_memory", "0-1\n"),
        ("sys/devices/system/node/node1/meminfo", "Node 1 MemTotal: 4 kB\n"),
    ];
    let policies = "proc/self/numa_maps";

    for (file, expected) in [
        ((policies, "400000 default file=/corelog\n"), u64::MAX),
        ((policies, "400000 prefer:1 file=/corelog\n"), u64::MAX),
        ((policies, "400000 bind:1 file=/corelog\n"), 4096),
        ((policies, "400000 bind=static:1 file=/corelog\n"), 4096),
        (("proc/self/status", "Mems_allowed_list:\t1\n"), 4096),
        (("sys/fs/cgroup/system/memory.high", "2048\n"), 2048),
    ] {
        let files = [&host[..], &[file]].concat();
        assert_eq!(read_tree(&files, preferred_memory_bytes), expected, "{file:?}");
        check(&files, HOST.0);
    }
}

#[test]
fn a_limit_of_v1_above_the_container_is_preferred() {
    let unlimited = "9223372036854771712";
    for (inherited, expected) in [("2000", 2000), (unlimited, u64::MAX)] {
        let statistics = format!("cache 5\nhierarchical_memory_limit {inherited}\n");
        let files = [
            MEMINFO,
            ("proc/self/cgroup", "4:memory:/task/broker\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", unlimited),
            ("sys/fs/cgroup/memory/memory.stat", &statistics),
        ];
        assert_eq!(read_tree(&files, preferred_memory_bytes), expected);
    }
}

#[test]
fn an_enforced_commit_limit_is_preferred_and_keeps_the_cache_from_growing() {
    let meminfo = ("proc/meminfo", "MemTotal: 8 kB\nMemAvailable: 6 kB\nCommitLimit: 4 kB\n");
    let with_mode = |mode| [meminfo, ("proc/sys/vm/overcommit_memory", mode)];

    assert_eq!(read_tree(&with_mode("2\n"), preferred_memory_bytes), 4096);
    assert_eq!(pools(&with_mode("2\n")), None);

    assert_eq!(read_tree(&with_mode("0\n"), preferred_memory_bytes), u64::MAX);
    assert_eq!(pools(&with_mode("0\n")), Some(vec![HOST]));
}
