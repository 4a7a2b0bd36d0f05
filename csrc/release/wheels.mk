# Builds wheels that other Linux systems accept: csrc/build.mk with another compiler, and with
# libraries that are compiled from source and linked statically.
#
#   make -f csrc/release/wheels.mk wheels|dkv TARGET=x86_64-linux-gnu.2.28 PYTHON=.venv/bin/python
#
# TARGET is a target of Zig's clang: x86_64 or aarch64, linux, and gnu with the oldest glibc
# version. `dkv` only compiles, into $(TOP)/$(TARGET)/dkv; `wheels` also packs, into
# $(DIST). WITH names additional targets of csrc/build.mk.
#
# gRPC comes from grpcio's source distribution, and the other libraries from Debian's source
# packages, with Debian's security fixes. Operations need less CPU time than with a system's gRPC:
# it is compiled without its assertions and most of its filters, and engine.cc replaces its threads.
# Link-time optimisation makes a single get 2 to 3 % faster.
# Profile-guided optimisation would save another microsecond, but needs a large profile in the
# repository, which ages with every change.
#
# The wheels copy memory with Zig's memcpy, not glibc's. Both are equally fast for values of 1,000
# bytes. From 2 KiB on, glibc 2.36 can be ten times slower on AMD's Zen processors, depending on the
# addresses.

TARGET ?= x86_64-linux-gnu.2.28
TOP ?= build/wheels
DIST ?= dist
PYTHON ?= python3
WITH ?=

HERE := csrc/release
SRC := $(TOP)/sources
OUT := $(TOP)/$(TARGET)
ARCH := $(firstword $(subst -, ,$(TARGET)))
ZIG := $(CURDIR)/$(SRC)/ziglang/ziglang/zig
export ZIG_GLOBAL_CACHE_DIR := $(CURDIR)/$(TOP)/zig-cache
export ZIG_LOCAL_CACHE_DIR := $(ZIG_GLOBAL_CACHE_DIR)

CC := $(ZIG) cc -target $(TARGET)
CXX := $(ZIG) c++ -target $(TARGET)
AR := $(ZIG) ar

# First of all, as the rules depend on what is downloaded.
PACKAGES := grpcio libyaml lua5.1 openssl protobuf-c xxhash zlib
ifneq ($(shell $(PYTHON) $(HERE)/fetch.py $(SRC) $(PACKAGES) ziglang >&2 && echo done),done)
$(error the sources are not complete)
endif

.PHONY: wheels dkv page
wheels: dkv page

include $(HERE)/libraries.mk $(HERE)/lua.mk

# ---- dkv ----

INCLUDES := $(addprefix -I,$(OUT)/include $(GRPC)/include $(SRC)/openssl/include \
    $(OUT)/openssl/include)
# These replace functions that Zig would link.
REPLACEMENTS := $(OUT)/compare.o $(OUT)/libm.o
LIBS := $(REPLACEMENTS) $(addprefix $(OUT)/,processor.o libraries.a lua.a openssl/libssl.a \
    openssl/libcrypto.a) -lc++ -lpthread -lm

$(REPLACEMENTS): $(OUT)/%.o: $(HERE)/%.c $(call pins)
	@mkdir -p $(@D)
	@$(CC) $(LIBRARY_FLAGS) -fno-builtin -c -o $@ $<

# csrc/build.mk does not depend on these files: when they change, dkv is built from scratch.
$(OUT)/dkv: $(OUT)/libraries.a $(OUT)/processor.o $(REPLACEMENTS) $(OUT)/include $(OUT)/lua.a
	@rm -rf $@; mkdir -p $@

# Zig defines NDEBUG, but dkv keeps its assertions. -O2 leaves out a library of Zig's debug mode.
# Without -ffp-contract=off, ARM processors round otherwise than the page of `dkv play`, and could
# choose other tokens for a new node.
dkv: $(OUT)/dkv
	@$(MAKE) -f csrc/build.mk all $(WITH) OUT=$< PYTHON=$(PYTHON) CC="$(CC)" AR="$(AR)" \
	    CFLAGS="-g0 -UNDEBUG -ffp-contract=off -flto -ffunction-sections $(INCLUDES)" \
	    LDFLAGS="-O2 -flto -s -Wl,--gc-sections,--version-script,$(HERE)/exports.map" \
	    GRPC_CFLAGS=-DDKV_GRPC_TWO_PROVIDERS \
	    LUA_CFLAGS="-isystem $(SRC)/lua5.1/src -isystem $(OUT)/lua5.1" \
	    NODE_LIBS="$(LIBS)" NET_LIBS="$(LIBS)" CORE_LIBS="$(LIBS)"

page:
	@$(MAKE) -f csrc/simulator/page/page.mk TOP=$(TOP) PYTHON=$(PYTHON)

# ---- wheels ----

PLATFORM := manylinux_$(subst .,_,$(lastword $(subst gnu., ,$(TARGET))))_$(ARCH)

# Debian's files name all copyright holders in all files of a package.
$(OUT)/dkv/licenses: $(call pins,$(PACKAGES)) $(OUT)/dkv
	@rm -rf $@; mkdir -p $@
	@for name in $(filter-out grpcio,$(PACKAGES)); do \
	    own=$$(test $$name = lua5.1 && echo COPYRIGHT || echo 'L[Ii][Cc]*'); \
	    cat $(SRC)/$$name/$$own $(SRC)/$$name/debian/copyright > $@/$$name || exit; done
	@cd $(GRPC); { sed -s '/^$$/,$$d' src/core/lib/surface/init.cc third_party/upb/upb/mem/arena.c; \
	    cat LICENSE; } > $(CURDIR)/$@/grpc
	@cd $(GRPC); { sed '/^.. ---/,$$d' third_party/abseil-cpp/absl/base/config.h; \
	    sed '/^-----/,$$d' LICENSE; } > $(CURDIR)/$@/abseil
	@cat $(SRC)/ziglang/ziglang/lib/libcxx/LICENSE.TXT $(SRC)/ziglang/ziglang/LICENSE > $@/libc++
	@cd $(SRC)/ziglang/ziglang/lib/libc; cat wasi/LICENSE* musl/COPYRIGHT > $(CURDIR)/$@/wasi-libc

# CPython 3.10 has all that the extensions use of the stable ABI of 3.11, but does not yet call it
# stable. So its wheel holds the same files under another name.
wheels: dkv $(OUT)/dkv/licenses
	@echo "  packing the wheels for $(PLATFORM)"; rm -rf $(OUT)/package; mkdir -p $(DIST)
	@$(PYTHON) -m pip wheel -q --no-deps --no-build-isolation --no-index -w $(OUT)/package \
	    --config-settings=--build-option="--plat-name $(PLATFORM) build -b $(OUT)/package \
	        build_ext --built $(OUT)/dkv" .
	@$(PYTHON) $(HERE)/sbom.py $(OUT)/package/*.whl $(SRC) $(PACKAGES) ziglang
	@$(PYTHON) -m wheel tags --python-tag cp310 --abi-tag cp310 $(OUT)/package/*.whl >/dev/null
	@mv $(OUT)/package/*.whl $(DIST)
