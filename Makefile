# Builds, demonstrates and tests dkv. The C build is csrc/build.mk, called by setup.py.
#
#   make          installs what dkv needs (Debian packages, .venv) and builds it
#   make demo     a five-node cluster, the whole standard library as data, a killed node
#   make page     the page of `dkv play`, build/page/dkv.html
#   make docs     the manual as a site with a search and the Python API, build/docs/index.html
#   make generate the man page, and the manual's tables of metrics and commands
#   make test     quick tests of every feature, on real nodes
#   make test-long       slow tests, mypy, sanitizers, campaigns, fuzzers, etcd, chaos
#   make test-release    the tests before a release: wheel, planted bugs, browser, old releases
#   make lint     layout, style, types, clang-tidy      make format   formats the code
#   make ctests   the C tests alone                     make test-asan, test-tsan: under a sanitizer
#   make chaos    five nodes under load and faults for CHAOS_SECONDS=600
#   make soak     campaigns of SEEDS=1000 seeds         make clean    removes what was built
#   make test-grpc       builds and tests with the newest gRPC of conda-forge (needs micromamba)
#   make test-kubernetes tests the image and the chart on real Docker and Kubernetes (as root)
#   make fuzz     runs each fuzz target for FUZZ_SECONDS=600
#
# tests/bench/bench.mk lists the benchmarks, and csrc/release/targets.mk the targets for wheels
# and releases.
#
# Each target installs the packages that it needs. A second run builds only what has changed,
# installs nothing and needs no network.

PYTHON ?= python3
PY := .venv/bin/python
SEED ?= 1
SEEDS ?= 1000
CHAOS_SECONDS ?= 600
FUZZ_SECONDS ?= 600
FUZZ_TARGETS ?=
# A test that takes longer fails. The longest one builds the wheel with all its libraries.
TEST_SECONDS ?= 2400
# The number of tests that run at once. Many tests wait, so there are more than cores.
TEST_JOBS ?= $(shell expr $$(nproc) + 2)
PYTEST_ARGS ?=
# The tests start Python some hundred times, and each start is much slower without cached bytecode.
PYTEST = env -u PYTHONDONTWRITEBYTECODE $(PY) -m pytest --timeout $(TEST_SECONDS) \
    -n $(TEST_JOBS) --no-loadscope-reorder
# The markers of the three tiers. Each test belongs to one of them; test-long has SLOW and LONG.
QUICK := not slow and not long and not release
SLOW := slow and not long and not release and not alone
LONG := (long or slow and alone) and not release
RELEASE := release
# The contents of .venv depend on these. If the hash changes, .venv must be updated.
STAMP := .venv/.dkv-$(shell (cat pyproject.toml; echo $(CURDIR)) | sha256sum | cut -c1-16)

PY_FLAGS = -DPy_LIMITED_API=0x030B0000 -isystem \
    $(shell $(PY) -c 'import sysconfig; print(sysconfig.get_path("include"))')
C_FILES = $(shell git ls-files -co --exclude-standard 'csrc/*.[ch]' 'node/*.[ch]' 'tests/*.[ch]')

.PHONY: build demo test lint format ctests test-asan test-tsan soak clean packages environment

build: packages
	@{ test -e $(STAMP) && $(PY) -c 'import click, rich, setuptools'; } 2>/dev/null || \
	    $(MAKE) --no-print-directory environment
	@echo "compiling what has changed"
	@$(PY) setup.py -q build_ext --inplace
	@echo "dkv is built; its command is .venv/bin/dkv"

packages:
	@csrc/apt.sh install build make

environment:
	@echo "preparing the virtual environment .venv"
	@$(PY) -m pip --version >/dev/null 2>&1 || $(PYTHON) -m venv --clear .venv
	@$(PY) -m pip install -q 'setuptools>=77'
	@echo "compiling the C core, dkv-node and the Python extensions"
	@$(PY) setup.py -q build_ext --inplace
	@echo "installing dkv and its Python requirements into .venv"
	@$(PY) -m pip install -q --no-build-isolation --config-settings editable_mode=compat -e .
	@rm -f .venv/.dkv-*
	@touch $(STAMP)

# with-NAME builds dkv, and installs the extra NAME of pyproject.toml into .venv.
# Python compiles the few modules that are imported, which is much faster than compiling all.
.PHONY: with-backup with-bench with-dev with-docs with-format with-quick with-redis with-test \
    with-viz with-wheel
with-backup with-bench with-dev with-docs with-format with-quick with-redis with-test with-viz \
    with-wheel: with-%: build
	@test -e $(STAMP)-$* || { echo "installing the Python packages of dkv[$*] into .venv" && \
	    $(PY) tests/extras.py $* >$(STAMP)-$*.txt && \
	    $(PY) -m pip install -q --no-compile -r $(STAMP)-$*.txt && touch $(STAMP)-$*; }

# The demo stores the standard library, a part of which Debian has in a separate package.
demo: build
	@case $$($(PY) -c 'import sysconfig; print(sysconfig.get_path("stdlib"))') in \
	    /usr/lib/*) csrc/apt.sh install demo;; esac
	@$(PY) -m dkv demo

# The file needs no server: it opens with a double click.
.PHONY: page
page: build
	@$(MAKE) -s --no-print-directory -f csrc/simulator/page/page.mk -j$$(nproc) PYTHON=$(CURDIR)/$(PY)
	@$(PY) setup.py -q build_ext --inplace
	@ls -sh build/page/dkv.html

.PHONY: docs generate
docs: with-docs
	@NO_MKDOCS_2_WARNING=1 $(PY) -m mkdocs build --config-file docs/site/mkdocs.yml
	@echo "open $(CURDIR)/build/docs/index.html"

generate: build
	@$(PY) docs/site/generate.py

# pip uses only one core, so the C tests compile meanwhile.
.PHONY: quick-setup test-bytecode test-programs
quick-setup: test-packages build
	@$(MAKE) --no-print-directory -j$$(nproc) --old-file=build test-bytecode test-programs

# Otherwise each worker would compile every test file. The real run reports any errors.
test-bytecode: with-quick
	@$(PYTEST) -n 0 --collect-only -qq $(PYTEST_ARGS) >/dev/null 2>&1 || true

test-programs: build
	@$(MAKE) -s --no-print-directory -f csrc/build.mk ctests WERROR=1

test: quick-setup
	@echo "running the tests"
	@$(PYTEST) --dist loadfile -m '$(QUICK)' $(PYTEST_ARGS)

# Runs the tests with the markers $(1) and the options $(2). Status 5: no test was selected.
define run_tier
@$(PYTEST) --dist loadgroup -m '$(1) and not alone' $(2) $(PYTEST_ARGS) || [ $$? = 5 ]
@$(PYTEST) -n 0 -m '$(1) and alone' $(2) $(PYTEST_ARGS) || [ $$? = 5 ]
endef

.PHONY: test-long test-release test-packages clang-packages long-packages release-packages
# The slow tests run like those of `make test`: each file shares its clusters, and no build or
# sanitizer beside them makes their requests time out.
test-long: long-packages with-test
	@echo "running the slow tests"
	@$(PYTEST) --dist loadfile -m '$(SLOW)' $(PYTEST_ARGS) || [ $$? = 5 ]
	@echo "running the long tests"
	$(call run_tier,$(LONG))

test-release: release-packages with-dev
	@echo "running the tests for a release"
	$(call run_tier,$(RELEASE),--no-skips=tests/redis --no-skips=tests/releases \
	    --no-skips=tests/backup --no-skips=tests/kubernetes)

test-packages:
	@csrc/apt.sh install build make test

clang-packages:
	@csrc/apt.sh install build make test clang

long-packages:
	@csrc/apt.sh install build make test clang long

release-packages:
	@csrc/apt.sh install build make test clang long release

ctests: test-packages with-quick
	@$(PYTEST) tests/c --c-build gcc

test-asan: long-packages with-test
	@$(PYTEST) tests/c --c-build asan
	@$(PY) tests/sanitized.py

test-tsan: clang-packages with-test
	@$(PYTEST) tests/c --c-build tsan

# A copy of the project is built with another gRPC, and runs the tests that use the network.
GRPC ?= libgrpc
GRPC_TESTS ?= $(wildcard $(addprefix tests/c/test_,rpc*.c host*.c client*.c plain*.c native*.c)) \
    $(addprefix tests/,cluster foreign node python redis) --ignore=tests/node/test_installation.py
GRPC_HOME = $(CURDIR)/build/grpc/$(subst =,-,$(GRPC))
WITH_GRPC = cd $(GRPC_HOME)/tree && export PKG_CONFIG_PATH=$(GRPC_HOME)/env/lib/pkgconfig \
    LD_LIBRARY_PATH=$(GRPC_HOME)/env/lib PYTHONPATH=$(GRPC_HOME)/tree &&
.PHONY: test-grpc
test-grpc: test-packages with-test
	@test -e $(GRPC_HOME)/env/lib/libgrpc.so || micromamba create -q -y -p $(GRPC_HOME)/env \
	    --override-channels -c conda-forge $(GRPC)
	@mkdir -p $(GRPC_HOME)/tree
	@find $(GRPC_HOME)/tree -mindepth 1 -maxdepth 1 ! -name build -exec rm -r {} +
	@git ls-files -zco --exclude-standard | xargs -0 cp -p --parents -t $(GRPC_HOME)/tree
	@$(WITH_GRPC) ln -s $(CURDIR)/.venv && echo "gRPC $$(pkg-config --modversion grpc++)"
	@$(WITH_GRPC) $(PY) setup.py -q build_ext --inplace
	@$(WITH_GRPC) $(PYTEST) --dist loadfile -m 'not long and not release' $(GRPC_TESTS) \
	    $(PYTEST_ARGS)

# The tests run inside the lab, which has no network and can write only to its own directory.
.PHONY: test-kubernetes
test-kubernetes:
	@tests/lab/lab.sh check
	@csrc/apt.sh install build make test lab
	@$(MAKE) --no-print-directory with-quick wheel DIST=$${LAB:-build/lab}/dist
	@tests/lab/fetch.sh
	@PYTHONPATH=tests:tests/releases $(PY) -c 'import test_upgrade as t; t.tree_of("0.5.0")'
	@PYTHONPATH=tests:tests/releases $(PY) -c 'import test_upgrade as t; t.tree_of("0.6.0")'
	@tests/lab/lab.sh once $(PY) -m pytest --timeout $(TEST_SECONDS) -p no:cacheprovider -v \
	    -o 'python_files=check_*.py' tests/lab $(PYTEST_ARGS)

.PHONY: chaos
chaos: test-packages with-test
	@DKV_CHAOS_SECONDS=$(CHAOS_SECONDS) $(PY) -m pytest -s tests/cluster/test_chaos.py

soak: build
	@echo "simulating $(SEEDS) seeds"
	@$(PY) -m dkv.sim --seed $(SEED) --seeds $(SEEDS)

.PHONY: fuzz
fuzz: clang-packages build
	@echo "compiling the fuzz targets"
	@$(PY) tests/fuzz/run.py --seconds $(FUZZ_SECONDS) $(FUZZ_TARGETS)

lint: clang-packages with-test
	@$(PY) -m pytest tests/lint -k 'not changed_files'
	@echo "running clang's analyzer, without the checks of tests/lint; this takes about 30 CPU minutes"
	@printf '%s\n' $(filter csrc/%.c node/%.c,$(C_FILES)) | xargs -P2 -n4 sh -c \
	    'clang-tidy --quiet --checks="-bugprone-*" "$$@" -- \
	    -std=c2x -D_GNU_SOURCE $(addprefix -I,csrc $(wildcard csrc/*/)) -Ibuild/release/gen \
	    -isystem /usr/include/lua5.1 $(PY_FLAGS)' sh

format: test-packages with-format
	@echo "formatting with clang-format and ruff"
	@clang-format -i $(C_FILES)
	@$(PY) -m ruff check -q --fix .
	@$(PY) -m ruff format -q .

clean:
	rm -rf build dist dkv/bin dkv/files dkv/page.html dkv/widget dkv/*.so *.egg-info
	rm -rf .pytest_cache .mypy_cache .ruff_cache .hypothesis

include csrc/release/targets.mk tests/bench/bench.mk
