# `just` lists these recipes. The groups need just 1.27 or later.

release := "target/release/corelog"

_list:
    @just --list --unsorted

[doc("Start a broker on 127.0.0.1:9092")]
[group("every day")]
run *ARGUMENTS:
    cargo run --release -- serve {{ARGUMENTS}}

# It runs format, tidy, lints and tests. A change is what differs from BASE, or from the last commit.
[doc("Check only the crates that have changed")]
[group("every day")]
quick *BASE:
    .ci/quick {{BASE}}

[doc("Run all tests that don't depend on the machine's speed")]
[group("every day")]
test *ARGUMENTS:
    cargo test --workspace {{ARGUMENTS}}

[doc("Check format, lints, tests and docs; write nothing")]
[group("every day")]
check:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets -- -D warnings
    cargo test --workspace
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps

[doc("Format, and apply clippy's fixes")]
[group("every day")]
fix:
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    cargo fmt --all

# It needs cargo-deny.
[doc("Check the dependencies' advisories and licenses")]
[group("every day")]
deny:
    cargo deny --locked check

# Some of its steps: just ci lints seeds-1. All of them: just ci --all
[doc("Run the gate, which a change must pass to land")]
[group("every day")]
ci *STEPS:
    .ci/run {{STEPS}}

# --help names the workloads: just sim --workload members --seeds 1000 --seed 7
[doc("Run seeds of the simulator")]
[group("faults")]
sim *ARGUMENTS:
    cargo run -p corelog-workload --example sim -- {{ARGUMENTS}}

# --help names the faults: just faults kill --rounds 200 --seed 7
[doc("Run one fault against the release binary")]
[group("faults")]
faults *ARGUMENTS: _release
    BINARY={{release}} cargo run -p corelog-faults -- {{ARGUMENTS}}

[doc("Run each fault for a few rounds; some need root")]
[group("faults")]
test-faults *ARGUMENTS:
    cargo test --workspace --no-run --test cli
    cargo test --workspace --test faults -- --ignored {{ARGUMENTS}}

[doc("Run the tests that need an idle machine")]
[group("faults")]
test-timed *ARGUMENTS:
    cargo test --workspace --exclude corelog-faults --tests --no-fail-fast -- --ignored --test-threads 1 {{ARGUMENTS}}

[doc("Test limits of memory, NUMA nodes, and that no core sleeps; needs root")]
[group("faults")]
test-host:
    cargo test --workspace --no-run --test cli
    BINARY=target/debug/corelog python3 -B -m unittest discover -s tests/host -p '*_test.py'

# One of them: just guests numa
[doc("Run a node on real kernels under QEMU: NUMA, the newest, ARM; needs root")]
[group("faults")]
guests *GUESTS:
    tests/guests/run {{GUESTS}}

[doc("Check that the fault harness finds planted bugs")]
[group("faults")]
faults-planted:
    cargo test --workspace --no-run --test cli
    BINARY=target/debug/corelog cargo run -p corelog-faults -- planted

[doc("Kill a broker under kcat's load")]
[group("faults")]
kills ROUNDS="50" RUNTIME="ring" SEED="1": _release
    BINARY={{release}} tests/compat/run --only kills_lose_nothing \
        --rounds {{ROUNDS}} --runtime {{RUNTIME}} --seed {{SEED}}

# --help names the scenarios: just hostile flood --short
[doc("Run hostile clients against the release binary")]
[group("faults")]
hostile *ARGUMENTS: _release
    ulimit -n "$(ulimit -Hn)"; BINARY={{release}} cargo run --release -p corelog-hostile -- {{ARGUMENTS}}

# The plot is in target/soak. For a day: just soak --minutes 1440
[doc("Run three secured nodes under load and faults for an hour")]
[group("faults")]
soak *ARGUMENTS: _release
    BINARY={{release}} tests/soak/run {{ARGUMENTS}}

[doc("Decode mutated batches and messages, for SECONDS per kind")]
[group("faults")]
fuzz SECONDS="60":
    CORELOG_FUZZ_SECONDS={{SECONDS}} cargo test --release -p corelog-record --test batches fuzz::
    CORELOG_FUZZ_SECONDS={{SECONDS}} cargo test --release -p corelog-wire fuzz_test

# The decoders are those of every message version, headers, batches of every codec, peers' messages and metadata.
[doc("Give each decoder INPUTS mutants")]
[group("faults")]
fuzz-long INPUTS="1000000" SEED="1":
    CORELOG_FUZZ_INPUTS={{INPUTS}} CORELOG_FUZZ_SEED={{SEED}} \
        cargo test --release -p corelog-record --test batches fuzz:: -- --nocapture
    CORELOG_FUZZ_INPUTS={{INPUTS}} CORELOG_FUZZ_SEED={{SEED}} \
        cargo test --release -p corelog-wire fuzz_test -- --nocapture
    CORELOG_FUZZ_INPUTS={{INPUTS}} CORELOG_FUZZ_SEED={{SEED}} \
        cargo test --release -p corelog-consensus -p corelog-cluster mutations -- --nocapture

# One check: just compat --only acks_zero. With --nodes 3, the nodes of a cluster are killed in turn.
[doc("Run real clients against the release binary")]
[group("compatibility")]
compat *ARGUMENTS: _release
    BINARY={{release}} tests/compat/run {{ARGUMENTS}}

[doc("Let Java and librdkafka read each other's 1 GiB topics")]
[group("compatibility")]
compat-big RUNTIME="ring": _release
    BINARY={{release}} tests/compat/run --only big_topics_cross --big 1073741824 \
        --runtime {{RUNTIME}}

[doc("Run conformance, real clients and kills on glommio")]
[group("compatibility")]
glommio-matrix: _release
    cargo test -p corelog-rt
    BINARY={{release}} tests/compat/run --runtime glommio

# One part: just differential --only reads. With --record, Kafka is asked again.
[doc("Compare three nodes with Apache Kafka's recorded answers")]
[group("compatibility")]
differential *ARGUMENTS: _release
    BINARY={{release}} tests/compat/differential/run {{ARGUMENTS}}

# Kafka has three nodes, or one with --short.
[doc("Take over from Apache Kafka and go back, under kills")]
[group("compatibility")]
mirror *ARGUMENTS: _release
    BINARY={{release}} tests/compat/mirror/run {{ARGUMENTS}}

# With --minio, against MinIO. micromamba installs them, unless WEED names SeaweedFS's program.
[doc("Test tiered storage against SeaweedFS")]
[group("compatibility")]
tier *ARGUMENTS: _release
    BINARY={{release}} tests/compat/tier/run {{ARGUMENTS}}

# With --measure, it measures look-ups, the start, and the producers' p99 instead.
[doc("Test the schema registry with real clients, faults and recoveries")]
[group("compatibility")]
registry *ARGUMENTS: _release
    BINARY={{release}} tests/compat/registry/run {{ARGUMENTS}}

[doc("Check scrapes and alerts with a real Prometheus; needs root")]
[group("compatibility")]
prometheus: _release
    BINARY={{release}} tests/compat/prometheus/run

# For longer: just versions --rounds 100
[doc("Upgrade a cluster from the previous release, and go back")]
[group("compatibility")]
versions *ARGUMENTS: _release
    BINARY={{release}} OLDER=$(.ci/older) cargo run -p corelog-faults -- nodes-versions {{ARGUMENTS}}

# With a release's examples: just native-outside 64ef8c1b
[doc("Build an application of the native client outside the checkout")]
[group("compatibility")]
native-outside *COMMIT: _release
    BINARY={{release}} tests/native/run outside {{COMMIT}}

# The simulator counts the work in user space. The kernel's counts need perf, and root.
[doc("Count what a request costs, with three replicas and with one")]
[group("speed")]
budget *ARGUMENTS: _release
    cargo test --workspace --test listeners budget:: -- --nocapture
    BINARY={{release}} bench/peers/run request_counts {{ARGUMENTS}}

# With --page FILE, the marked tables in it are replaced. For tuning: --short. With Java's clients: --parts everyday
[doc("Measure rates and latencies beside Apache Kafka, Redis and fio")]
[group("speed")]
yardstick *ARGUMENTS: _release
    BINARY={{release}} bench/peers/run yardstick {{ARGUMENTS}}

[doc("Draw README's picture from the tables of docs/benchmarks.md")]
[group("speed")]
chart:
    python3 -B bench/peers/chart.py >docs/beside-kafka.svg

# docs/internals/bench-cluster.md has the parts: just bench-cluster --rounds 1 --parts bytes fresh cpu disk
[doc("Measure three nodes beside three of Apache Kafka")]
[group("speed")]
bench-cluster *ARGUMENTS: _release
    BINARY={{release}} bench/peers/run cluster {{ARGUMENTS}}

# On your own cluster: just openmessaging ../benchmark --bootstrap a:9092
[doc("Run the OpenMessaging benchmark from its checkout, beside Apache Kafka")]
[group("speed")]
openmessaging CHECKOUT *ARGUMENTS: _release
    BINARY={{release}} bench/peers/run openmessaging {{quote(CHECKOUT)}} {{ARGUMENTS}}

# It needs a recent valgrind, such as 3.27. Debian 12's 3.19 hangs while a thread waits in io_uring_enter.
[doc("Count instructions per record with callgrind")]
[group("speed")]
bench-instructions *ARGUMENTS: _release
    BINARY={{release}} bench/peers/run instructions {{ARGUMENTS}}

[doc("Measure the mirror's rate, lag and memory")]
[group("speed")]
bench-mirror *ARGUMENTS: _release
    BINARY={{release}} bench/peers/run mirror {{ARGUMENTS}}

# The loads are one request in flight, 1 MiB batches, a tail consumer and cold reads.
[doc("Measure simple loads beside the machine's own limits")]
[group("speed")]
bench-floors *ARGUMENTS: _release
    BINARY={{release}} bench/peers/run floors {{ARGUMENTS}}

[doc("Measure for how long large requests hold a core")]
[group("speed")]
bench-steps *ARGUMENTS: _release
    BINARY={{release}} bench/peers/run steps {{ARGUMENTS}}

[doc("Measure tiered storage beside SeaweedFS alone")]
[group("speed")]
bench-tier *ARGUMENTS: _release
    BINARY={{release}} bench/peers/run tier {{ARGUMENTS}}

[doc("Show where this host differs from tuning/")]
[group("speed")]
tuning-check *ARGUMENTS:
    tuning/check {{ARGUMENTS}}

# It takes two builds and a training. Also: just build-guided --lto thin
[doc("Build the profile-guided binary, target/guided/corelog")]
[group("packages")]
build-guided *ARGUMENTS:
    tuning/packaging/build-guided {{ARGUMENTS}}

[doc("Run real clients and kills against that binary")]
[group("packages")]
compat-guided *ARGUMENTS:
    @test -x target/guided/corelog || { echo "run 'just build-guided' first" >&2; exit 2; }
    BINARY=target/guided/corelog tests/compat/run {{ARGUMENTS}}

# One of them: just package deb. Without training: --plain. For ARM: --arch aarch64
[doc("Make a .deb, an .rpm and a static tarball in target/packages")]
[group("packages")]
package *ARGUMENTS:
    tuning/packaging/build {{ARGUMENTS}}

# With Docker: ENGINE=docker just image
[doc("Make the container image localhost/corelog")]
[group("packages")]
image *ARGUMENTS:
    tuning/packaging/build image {{ARGUMENTS}}
    BUILDAH_FORMAT=docker ${ENGINE:-podman} build --tag localhost/corelog --file tuning/packaging/container/Containerfile \
        --target prebuilt target/packages/image

# It uses systemd in a fresh Debian root. `just package-test containers` runs the image, and `deploy` only the Ansible role.
[doc("Install, upgrade and remove each package, and deploy with Ansible; needs root")]
[group("packages")]
package-test WHAT="packages" *ARGUMENTS:
    tests/package/run {{WHAT}} {{ARGUMENTS}}

# On x86-64, that includes the files for aarch64. Without them: tuning/packaging/release
[doc("Make all files of the tagged release in target/packages/release")]
[group("packages")]
release *ARGUMENTS:
    tuning/packaging/release {{ if arch() == "x86_64" { "--also aarch64" } else { "" } }} {{ARGUMENTS}}

_release:
    cargo build --release
