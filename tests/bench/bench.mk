# The benchmarks. The Makefile includes this file, and docs/internals/benchmarking.md explains them.
#
#   make bench           dkv beside Redis, Valkey, etcd and memcached, in one run (about an hour)
#   make bench-report    makes the tables and the chart of docs/reference/benchmarks.md
#   make bench-queues    its rows for job queues alone, with the build of this tree
#   make bench-large     the same for lists, streams and sets of a million items
#   make bench-cliffs    its ordinary operations beside Redis, with the wheel; fails above a target
#   make bench-backlog   task queues with 100,000 waiting jobs, and without
#   make bench-worst-day how long large requests take, and how long other keys wait meanwhile
#   make bench-features  what eviction, tracking and events cost when they are on
#   make bench-io-threads  how much of a node's work its I/O threads take over
#   make bench-micro     the cost of hash, index and codec alone
#   make bench-stages    where the CPU time of a put and a get goes (needs Linux's perf)
#   make bench-open      how long a store with many records takes to open and to close
#   make bench-heal      how long replicas take to become identical again, and the bytes moved
#   make bench-cold      gets from a slow disk, and how they affect gets of cached keys
#   make bench-restarts  what clients notice of planned restarts
#   make bench-faults    what clients notice of one failing node, next to Redis with Sentinel
#   make bench-changes   what clients notice when the cluster grows, shrinks or regroups
#   make bench-backups   continuous backups against their targets; BENCH_ARGS="--keys 100000"
#   make bench-moves     how long joins and removals take, and what other requests notice
#   make bench-scale     how capacity grows from 3 to 24 nodes, next to Redis Cluster
#   make bench-machines  what three machines gain from four nodes each
#   make bench-overload  three times the capacity, and a stall: what succeeds, and how soon it ends
#   make bench-bulk      put_many and get_many, on healthy nodes and beside a slow disk
#   make bench-thousand  how clusters of up to 1,000 simulated nodes change (some minutes)
#   make bench-wear      how many bytes dkv and Redis write to the disk, and why (as root)
#   make bench-check BASE=rev    this tree beside another commit: fails if it costs more CPU

BENCH_ARGS ?=
BASE ?= HEAD

.PHONY: bench bench-check bench-cold bench-heal bench-micro bench-moves bench-open bench-stages \
    bench-backlog bench-large bench-queues bench-report bench-restarts bench-thousand bench-wear \
    bench-backups bench-bulk bench-changes bench-cliffs bench-faults \
    bench-features bench-machines bench-overload bench-scale bench-wheel bench-worst-day
# Measures what people install: the wheel, and clients that are linked with the same libraries.
bench-wheel: with-bench
	@$(MAKE) --no-print-directory wheel DIST=build/bench WITH=loads
	@cp -r build/wheels/$(NATIVE)/dkv/loads build/bench
	@$(PY) -m pip install -q --no-deps --no-index --find-links build/bench --upgrade \
	    --target build/bench/site dkv

bench: bench-wheel
	@csrc/apt.sh install bench
	@PYTHONPATH=build/bench/site $(PY) tests/bench/compare.py $(BENCH_ARGS)

bench-cliffs: $(if $(DKV_NODE),build,bench-wheel)
	@csrc/apt.sh install bench
	@$(if $(DKV_NODE),,PYTHONPATH=build/bench/site) $(PY) tests/bench/cliffs.py --check $(BENCH_ARGS)

bench-scale: test-packages with-redis with-viz $(if $(DKV_NODE),,bench-wheel)
	@$(MAKE) -s --no-print-directory -f csrc/build.mk \
	    build/release/loads/scale_load build/release/loads/slow_motion.so
	@$(if $(DKV_NODE),,PYTHONPATH=build/bench/site) $(PY) tests/bench/scale.py \
	    --chart build/bench/scaling.svg $(BENCH_ARGS)

bench-machines: test-packages with-redis $(if $(DKV_NODE),,bench-wheel)
	@$(MAKE) -s --no-print-directory -f csrc/build.mk \
	    build/release/loads/scale_load build/release/loads/slow_motion.so
	@$(if $(DKV_NODE),,PYTHONPATH=build/bench/site) $(PY) tests/bench/nodes_per_machine.py \
	    $(BENCH_ARGS)

bench-overload: test-packages with-redis
	@$(MAKE) -s --no-print-directory -f csrc/build.mk \
	    build/release/loads/overload_load build/release/loads/slow_motion.so
	@$(PY) tests/bench/overload.py $(BENCH_ARGS)

bench-report: with-viz
	@$(PY) tests/bench/report.py

bench-queues: with-bench
	@csrc/apt.sh install bench
	@$(MAKE) -s --no-print-directory -f csrc/build.mk build/release/loads/tcp_load
	@$(PY) tests/bench/queues.py $(BENCH_ARGS)

bench-worst-day: test-packages with-test
	@$(PY) tests/bench/worst_day.py

bench-features: with-test
	@$(PY) tests/bench/features.py $(BENCH_ARGS)

.PHONY: bench-io-threads
bench-io-threads: test-packages with-redis
	@$(MAKE) -s --no-print-directory -f csrc/build.mk \
	    build/release/loads/scale_load build/release/loads/slow_motion.so
	@$(PY) tests/bench/io_threads.py $(BENCH_ARGS)

bench-backlog: long-packages with-bench
	@$(PY) tests/bench/backlog.py $(BENCH_ARGS)

bench-large: build
	@csrc/apt.sh install bench
	@$(PY) tests/bench/large.py $(BENCH_ARGS)

bench-micro: build
	@$(MAKE) -s --no-print-directory -f csrc/build.mk loads
	@build/release/loads/micro

bench-open: build
	@$(MAKE) -s --no-print-directory -f csrc/build.mk loads
	@directory=$$(mktemp -d -p /var/tmp) && \
	build/release/loads/open $(or $(BENCH_ARGS),20000000) $$directory; \
	status=$$?; rm -r $$directory; exit $$status

bench-thousand: build
	@$(MAKE) -s --no-print-directory -f csrc/build.mk loads
	@build/release/loads/thousand $(BENCH_ARGS)

bench-stages: build
	@csrc/apt.sh install stages
	@$(PY) tests/bench/stages.py $(BENCH_ARGS)

# Runs in its own network namespace, so that the loopback interface has no other traffic.
bench-heal: build
	@unshare -rn $(PY) tests/bench/heal.py $(BENCH_ARGS)

bench-moves: build
	@$(PY) tests/bench/moves.py $(BENCH_ARGS)

bench-restarts: with-redis
	@$(PY) tests/bench/restarts.py $(BENCH_ARGS)

bench-faults: long-packages with-quick
	@$(PY) tests/bench/faults.py $(BENCH_ARGS)

bench-changes: long-packages with-quick
	@$(PY) tests/bench/planned_changes.py $(BENCH_ARGS)

bench-backups: with-quick
	@$(PY) tests/bench/continuous.py $(BENCH_ARGS)

bench-bulk: build
	@$(PY) tests/bench/bulk.py $(BENCH_ARGS)

bench-cold: build
	@$(PY) tests/bench/cold.py $(BENCH_ARGS)

bench-wear: build
	@csrc/apt.sh install bench
	@$(MAKE) -s --no-print-directory -f csrc/build.mk loads
	@unshare -m $(PY) tests/bench/wear.py $(BENCH_ARGS)

bench-check: build
	@$(MAKE) -s --no-print-directory -f csrc/build.mk build/release/loads/tcp_load
	@$(PY) tests/bench/check.py --base $(BASE) $(BENCH_ARGS)
