# The targets for wheels and releases. The Makefile includes this file, and
# docs/internals/releases.md explains them.
#
#   make wheels          dist/dkv-*.whl for all systems
#   make wheel           only those for Linux on this processor
#   make wheel-portable  only the wheel without compiled code, for macOS, Windows and Alpine
#   make test-wheels     tests the wheels on old systems, ARM and Python 3.10
#   make check-pins      tells whether the libraries of the wheels have newer versions
#   make record-release  records this commit, with which all later ones must stay compatible

DIST ?= dist
WITH ?=
# The target of `make wheel`, see csrc/release/wheels.mk.
NATIVE := $(shell uname -m)-linux-gnu.2.28

.PHONY: wheel wheels wheel-portable test-wheels
WHEEL_TARGETS := $(addsuffix -linux-gnu.2.28,x86_64 aarch64)
wheel: WHEEL_TARGETS := $(NATIVE)
PORTABLE_WHEEL = $(MAKE) -s --no-print-directory -f csrc/release/portable.mk -j$$(nproc) portable \
    PYTHON=$(CURDIR)/$(PY) DIST=$(DIST)
wheel wheels: with-wheel
	@rm -f $(DIST)/dkv-*.whl
	@for target in $(WHEEL_TARGETS); do \
	    $(MAKE) -s --no-print-directory -f csrc/release/wheels.mk -j$$(nproc) wheels \
	        TARGET=$$target PYTHON=$(CURDIR)/$(PY) DIST=$(DIST) WITH=$(WITH) || exit; \
	done
	@test $@ = wheel || $(PORTABLE_WHEEL)
	@ls -sh $(DIST)/dkv-*.whl

wheel-portable: with-wheel
	@$(PORTABLE_WHEEL)
	@ls -sh $(DIST)/dkv-*-any.whl

.PHONY: check-pins
check-pins: build
	@$(PY) csrc/release/fetch.py --behind

test-wheels: wheels with-test
	@csrc/apt.sh install wheels
	@$(PY) -m pytest tests/packaging/systems.py $(PYTEST_ARGS)

.PHONY: record-release
record-release: with-test
	@$(PY) tests/releases/record.py
