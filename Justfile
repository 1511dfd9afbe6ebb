# Recipes of every day. `just` lists them; `check` never writes, `fix` does.

release := "target/release/corelog"

_list:
    @just --list --unsorted

# A broker on 127.0.0.1:9092
run *ARGUMENTS:
    cargo run --release -- serve {{ARGUMENTS}}

# All tests whose verdict doesn't depend on the machine's speed. README's command is a part of them
test *ARGUMENTS:
    cargo test --workspace {{ARGUMENTS}}

# Format, lints, tests with tidy, and docs; writes nothing
check:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets -- -D warnings
    cargo test --workspace
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps

# Between two commits: format, tidy, and the lints and tests of what has changed since BASE, or since the last commit
quick *BASE:
    .ci/quick {{BASE}}

# The tests with a bound on real time, which `just test` leaves out. They need an idle machine
test-timed *ARGUMENTS:
    cargo test --workspace --exclude corelog-faults --tests --no-fail-fast -- --ignored --test-threads 1 {{ARGUMENTS}}

# Each fault scenario for a few rounds, which `just test` leaves out. Some need root
test-faults *ARGUMENTS:
    cargo test --no-run --test cli
    cargo test --workspace --test faults -- --ignored {{ARGUMENTS}}

# Format, and what clippy can fix by itself
fix:
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    cargo fmt --all

# The gate: what must hold before a change lands. Some of its steps: just ci lints seeds-1. All of them: just ci --all
ci *STEPS:
    .ci/run {{STEPS}}

# Seeds of the simulator, whose workloads --help names: just sim --workload members --seeds 1000 --seed 7
sim *ARGUMENTS:
    cargo run -p corelog-workload --example sim -- {{ARGUMENTS}}

# Real clients against the release binary: just compat --only acks_zero. With --nodes 3 against a cluster,
# of which one node after the other is killed
compat *ARGUMENTS: _release
    BINARY={{release}} tests/compat/run {{ARGUMENTS}}

# Three nodes against the recorded answers of Apache Kafka: just differential --only reads. With --record, Kafka is asked again
differential *ARGUMENTS: _release
    BINARY={{release}} tests/compat/differential/run {{ARGUMENTS}}

# Takes over from three nodes of Apache Kafka and goes back, under load and kills. With --short, from one
mirror *ARGUMENTS: _release
    BINARY={{release}} tests/compat/mirror/run {{ARGUMENTS}}

# Tiered storage against SeaweedFS, with real clients, kills and a restore. With --minio, against MinIO. Needs micromamba
tier *ARGUMENTS: _release
    BINARY={{release}} tests/compat/tier/run {{ARGUMENTS}}

# A real Prometheus scrapes three nodes, and the generated alerts fire. Needs root
prometheus: _release
    BINARY={{release}} tests/compat/prometheus/run

# Kills under kcat on one runtime
kills ROUNDS="50" RUNTIME="ring" SEED="1": _release
    BINARY={{release}} tests/compat/run --only kills_lose_nothing \
        --rounds {{ROUNDS}} --runtime {{RUNTIME}} --seed {{SEED}}

# Hostile clients against the release binary: just hostile flood; a NAME of --help, --short
hostile *ARGUMENTS: _release
    ulimit -n "$(ulimit -Hn)"; BINARY={{release}} cargo run --release -p corelog-hostile -- {{ARGUMENTS}}

# Conformance of the runtime, all clients and kills on glommio
glommio-matrix: _release
    cargo test -p corelog-rt
    BINARY={{release}} tests/compat/run --runtime glommio

# Faults against the release binary: just faults kill --rounds 200 --seed 7; a NAME of --help
faults *ARGUMENTS: _release
    BINARY={{release}} cargo run -p corelog-faults -- {{ARGUMENTS}}

# Three secured nodes under mixed load and faults for an hour, with a plot in target/soak: just soak --minutes 1440
soak *ARGUMENTS: _release
    BINARY={{release}} tests/soak/run {{ARGUMENTS}}

# A cluster whose nodes go from an earlier version to this one and back: just versions --rounds 100
versions *ARGUMENTS: _release
    BINARY={{release}} OLDER=$(.ci/older) cargo run -p corelog-faults -- nodes-versions {{ARGUMENTS}}

# An application outside the checkout that gets the native client by its path. With a release's examples: just native-outside 23bcccd
native-outside *COMMIT: _release
    BINARY={{release}} tests/native/run outside {{COMMIT}}

# The fault harness itself: bugs that were put into a build on purpose must be found
faults-planted:
    cargo test --no-run --test cli
    BINARY=target/debug/corelog cargo run -p corelog-faults -- planted

# A topic of 1 GiB by Java and one by librdkafka, read by each other
compat-big RUNTIME="ring": _release
    BINARY={{release}} tests/compat/run --only big_topics_cross --big 1073741824 \
        --runtime {{RUNTIME}}

# Mutated record batches, and mutated messages and headers for SECONDS a kind
fuzz SECONDS="60":
    CORELOG_FUZZ_SECONDS={{SECONDS}} cargo test --release -p corelog-record --test batches fuzz::
    CORELOG_FUZZ_SECONDS={{SECONDS}} cargo test --release -p corelog-wire fuzz_test

# So many mutants for each decoder: every message in every version, headers, batches of
# every codec, peers' messages, metadata
fuzz-long INPUTS="1000000" SEED="1":
    CORELOG_FUZZ_INPUTS={{INPUTS}} CORELOG_FUZZ_SEED={{SEED}} \
        cargo test --release -p corelog-record --test batches fuzz:: -- --nocapture
    CORELOG_FUZZ_INPUTS={{INPUTS}} CORELOG_FUZZ_SEED={{SEED}} \
        cargo test --release -p corelog-wire fuzz_test -- --nocapture
    CORELOG_FUZZ_INPUTS={{INPUTS}} CORELOG_FUZZ_SEED={{SEED}} \
        cargo test --release -p corelog-consensus -p corelog-cluster mutations -- --nocapture

# What a consensus proposal costs
bench-consensus:
    cargo bench -p corelog-consensus

# Rates, latencies and costs beside Apache Kafka, Redis and fio. With --page FILE, the marked tables in it are replaced.
# For tuning, in a few minutes: just yardstick --short. With Java's clients: just yardstick --parts everyday
yardstick *ARGUMENTS: _release
    BINARY={{release}} bench/peers/run yardstick {{ARGUMENTS}}

# Beside Apache Kafka, Redis and NATS, in turns: just peers --rounds 5 --seconds 10 --only kafka
peers *ARGUMENTS: _release
    BINARY={{release}} bench/peers/run {{ARGUMENTS}}

# Three nodes beside three of Apache Kafka: rates, bytes written, CPU, repair and pauses.
# docs/internals/bench-cluster.md has the parts: just bench-cluster --rounds 1 --parts bytes fresh cpu disk
bench-cluster *ARGUMENTS: _release
    BINARY={{release}} bench/peers/run cluster {{ARGUMENTS}}

# Instructions per record of one replica and of three, by callgrind
bench-instructions *ARGUMENTS: _release
    BINARY={{release}} bench/peers/run instructions {{ARGUMENTS}}

# The native client's group consumer beside rust-rdkafka's, in records per CPU second: just bench-consumers --rounds 5
bench-consumers *ARGUMENTS: _release
    BINARY={{release}} bench/peers/run consumers {{ARGUMENTS}}

# The mirror's first copy against a producer, its lag, and its memory with 10,000 partitions
bench-mirror *ARGUMENTS: _release
    BINARY={{release}} bench/peers/run mirror {{ARGUMENTS}}

# Beside the machine's floors: one in flight, 1 MiB batches, a tail consumer, cold reads
bench-floors *ARGUMENTS: _release
    BINARY={{release}} bench/peers/run floors {{ARGUMENTS}}

# Tiered storage beside SeaweedFS alone: uploads, reads, the producers' p99, and a start with many objects
bench-tier *ARGUMENTS: _release
    BINARY={{release}} bench/peers/run tier {{ARGUMENTS}}

# The profile-guided binary of the packages, target/guided/corelog: two builds and a training. Also: just build-guided --lto thin
build-guided *ARGUMENTS:
    tuning/packaging/build-guided {{ARGUMENTS}}

# Real clients and kills against the binary that `just build-guided` has made last
compat-guided *ARGUMENTS:
    @test -x target/guided/corelog || { echo "run 'just build-guided' first" >&2; exit 2; }
    BINARY=target/guided/corelog tests/compat/run {{ARGUMENTS}}

# A .deb, an .rpm and a static tarball in target/packages; or some of them: just package deb. Without training: --plain
package *ARGUMENTS:
    tuning/packaging/build {{ARGUMENTS}}

# The container image localhost/corelog. With Docker: ENGINE=docker just image
image *ARGUMENTS:
    tuning/packaging/build image {{ARGUMENTS}}
    BUILDAH_FORMAT=docker ${ENGINE:-podman} build --tag localhost/corelog --file tuning/packaging/container/Containerfile \
        --target prebuilt target/packages/image

# The packages, the image's files, notes and checksums of the tagged commit, in target/packages/release
release *ARGUMENTS:
    tuning/packaging/release {{ARGUMENTS}}

# Installs, upgrades and removes each package under systemd in a fresh Debian root; `containers` runs the image. Needs root
package-test WHAT="packages" *ARGUMENTS:
    tests/package/run {{WHAT}} {{ARGUMENTS}}

# What deviates on this host from what tuning/ says; changes nothing
tuning-check *ARGUMENTS:
    tuning/check {{ARGUMENTS}}

_release:
    cargo build --release
