# Builds everything that is C: libraries, the node executable, the Python extensions, C tests.
#
#   make -f csrc/build.mk [targets] [OUT=build/release] [CC=gcc] [SAN=address,undefined]
#                         [PLANT=1] [PYTHON=python3] [WERROR=1]
#
# Targets: all (node + extensions), node, ext, ctests, lib, gen (generated headers), loads (for
# `make bench`), fuzz (with CC=clang SAN=address,undefined,fuzzer-no-link). setup.py calls this
# file, so there is one description of the build. Everything it writes is below $(OUT).

.SUFFIXES:

ifeq ($(origin CC),default)
CC := gcc
endif
OUT ?= build/release
PYTHON ?= python3
PKG_CONFIG ?= pkg-config
SAN ?=
PLANT ?=
WERROR ?=
OPT ?= -O2 -g

# gRPC is where pkg-config finds it. Its C headers have no version number, so they are searched for
# the functions that have changed; see also DKV_GRPC_IS_RECENT in rpc/internal.h.
GRPC_INCLUDE := $(shell $(PKG_CONFIG) --silence-errors --variable=includedir grpc)
GRPC_LIB := $(shell $(PKG_CONFIG) --silence-errors --variable=libdir grpc)
GRPC_CFLAGS := $(addprefix -isystem ,$(filter-out /usr/include,$(GRPC_INCLUDE))) \
    $(shell grep -qs set_root_certificate_provider $(GRPC_INCLUDE)/grpc/credentials.h && \
        echo -DDKV_GRPC_TWO_PROVIDERS)
GRPC_LDFLAGS := $(foreach d,$(filter-out /usr/lib%,$(GRPC_LIB)),-L$(d) -Wl,-rpath,$(d))

# The page passes SCRIPT_DIR=, and has no interpreter.
SCRIPT_DIR ?= script
LUA_CFLAGS := $(patsubst -I%,-isystem %,$(shell $(PKG_CONFIG) --silence-errors --cflags lua5.1))
LUA_LIBS := $(shell $(PKG_CONFIG) --silence-errors --libs lua5.1)

# The six layers of ARCHITECTURE.md. Each is an include root, and the compiler gets only the roots
# that a file may see. The extensions, dkv-node and the tests see all.
LAYERS := common commands core net shell simulator
SEES := $(LAYERS)
$(OUT)/obj/csrc/common/%.o: SEES := common
$(OUT)/obj/csrc/commands/%.o: SEES := common commands
$(OUT)/obj/csrc/core/%.o: SEES := common commands core
$(OUT)/obj/csrc/net/%.o: SEES := common commands net
$(OUT)/obj/csrc/shell/%.o: SEES := common commands core net shell
$(OUT)/obj/csrc/simulator/%.o: SEES := common commands core simulator

WARNINGS := -Wall -Wextra -Wshadow -Wconversion $(if $(WERROR),-Werror)
# Since GCC 15, an initializer may leave the rest of a union undefined. Messages and requests are
# unions whose unnamed fields must be zero.
ZERO_UNIONS := $(shell $(CC) -fzero-init-padding-bits=all -Werror -E -x c /dev/null \
    >/dev/null 2>&1 && echo -fzero-init-padding-bits=all)
# The language is C23. Debian 12's GCC and clang know it only as c2x, which later ones accept too.
CFLAGS_ALL := -std=c2x -D_GNU_SOURCE $(OPT) -fPIC -fvisibility=hidden -fno-strict-aliasing \
    $(ZERO_UNIONS) -MMD -MP -I$(OUT)/gen $(WARNINGS) \
    $(if $(SAN),-fsanitize=$(SAN) -fno-omit-frame-pointer -fno-sanitize-recover=all) \
    $(if $(PLANT),-DDKV_PLANTS) $(CFLAGS) $(GRPC_CFLAGS)
LDFLAGS_ALL := $(if $(SAN),-fsanitize=$(SAN)) $(LDFLAGS)

# The build for fuzzers passes CAMPAIGN_DIRS=, and finishes sooner.
CAMPAIGN_DIRS ?= campaign page
CORE_DIRS := common/* core/* $(addprefix commands/,value $(SCRIPT_DIR) stats redis) \
    $(addprefix simulator/,sim $(CAMPAIGN_DIRS))
NET_DIRS := net/* shell/*
CORE_SRCS := $(foreach d,$(CORE_DIRS),$(wildcard csrc/$(d)/*.c csrc/$(d)/*/*.c))
NET_SRCS := $(foreach d,$(NET_DIRS),$(wildcard csrc/$(d)/*.c))
NODE_SRCS := $(wildcard node/*.c)
PY_COMMON_SRCS := $(filter-out csrc/py/core_% csrc/py/net_% csrc/py/grpc_%,$(wildcard csrc/py/*.c))
PY_CORE_SRCS := $(wildcard csrc/py/core_*.c)
PY_NET_SRCS := $(wildcard csrc/py/net_*.c)
PY_GRPC_SRCS := $(wildcard csrc/py/grpc_*.c)
CTEST_SRCS := $(wildcard tests/c/test_*.c tests/c/bench_*.c)

PROTOS := $(wildcard proto/*.proto)
GRPC_PROTOS := $(wildcard proto/grpc/*/*/*.proto)
ETCD_PROTO := proto/etcd/rpc.proto
# reflection/v1alpha needs no C code of its own: its messages are encoded like those of v1.
CORE_GEN_SRCS := $(PROTOS:proto/%.proto=$(OUT)/gen/%.pb-c.c)
NET_GEN_SRCS := $(patsubst proto/%.proto,$(OUT)/gen/%.pb-c.c,\
    $(filter-out %/v1alpha/reflection.proto,$(GRPC_PROTOS)) $(ETCD_PROTO))
GEN_SRCS := $(CORE_GEN_SRCS) $(NET_GEN_SRCS)
GEN_HDRS := $(GEN_SRCS:.c=.h) $(OUT)/gen/dkv_version.h $(OUT)/gen/descriptors.inc

obj = $(patsubst %.c,$(OUT)/obj/%.o,$(1))
CORE_OBJS := $(call obj,$(CORE_SRCS)) $(CORE_GEN_SRCS:.c=.o)
NET_OBJS := $(call obj,$(NET_SRCS)) $(NET_GEN_SRCS:.c=.o)

CORE_LIBS := $(GRPC_LDFLAGS) $(LUA_LIBS) -lprotobuf-c -lcrypto -lpthread -lm
NET_LIBS := -lgrpc -lgpr -lssl $(CORE_LIBS)
# The node is linked with gRPC's archives, which costs 9 to 14 % less CPU than the shared libraries.
# Debian's archives are not position-independent, so the Python extensions cannot do the same.
GRPC_ARCHIVES = $(filter-out -ldl -lrt -latomic -lssl -lcrypto, \
    $(sort $(filter -l%,$(shell $(PKG_CONFIG) --static --libs grpc))))
# Debian's pkg-config file names /usr/lib, although the archives are in a folder below it.
ARCHIVE_DIR := $(if $(GRPC_LDFLAGS),$(GRPC_LIB), \
    $(dir $(shell $(CC) -print-file-name=libgrpc.a 2>/dev/null)))
STATIC_LIBS = $(GRPC_LDFLAGS) -Wl,-Bstatic -Wl,--start-group $(GRPC_ARCHIVES) -lprotobuf-c -lyaml \
    $(LUA_LIBS) -Wl,--end-group -lstdc++ -Wl,-Bdynamic -lssl -lcrypto -latomic -lpthread -lm
# Most systems have no archives, and Debian 13's need libraries that pkg-config doesn't name. So a
# small program tries them first. grpc_init refers to nearly all of gRPC.
ARCHIVES_LINK = $(and $(wildcard $(ARCHIVE_DIR)/libgrpc.a),$(shell program=$$(mktemp) && \
    echo 'void grpc_init(void); int main(void) { grpc_init(); }' | \
    $(CC) $(LDFLAGS_ALL) -o "$$program" -x c - $(STATIC_LIBS) 2>/dev/null && echo yes; \
    rm -f "$$program"))
NODE_LIBS = $(if $(ARCHIVES_LINK),$(STATIC_LIBS),-lyaml $(NET_LIBS))

# -isystem: our stricter warnings do not apply to Python.h.
PY_INCLUDE = $(shell $(PYTHON) -c 'import sysconfig; print(sysconfig.get_path("include"))')
# The stable ABI has buffers from 3.11 on; Python 3.10 has them outside of it.
PY_ABI = $(shell $(PYTHON) -c 'import sys; print("-DPy_LIMITED_API=0x030B0000" \
    if sys.version_info >= (3, 11) else "")')
# Before Python 3.13, formats such as `y#` work only with these variants of the functions. Later
# headers ignore PY_SSIZE_T_CLEAN, which selects them, but a wheel must run on all versions.
PY_FORMATTERS := PyArg_Parse PyArg_ParseTuple PyArg_ParseTupleAndKeywords Py_BuildValue \
    PyObject_CallFunction PyObject_CallMethod
PY_SIZES = $(if $(shell grep -s 'define Py_BuildValue' $(PY_INCLUDE)/modsupport.h),, \
    $(foreach name,$(PY_FORMATTERS),-D$(name)=_$(name)_SizeT))
PY_CFLAGS = -Icsrc -isystem $(PY_INCLUDE) $(PY_ABI) $(PY_SIZES)

LIBCORE := $(OUT)/libdkv-core.a
LIBNET := $(OUT)/libdkv-net.a
NODE := $(OUT)/bin/dkv-node
EXT := $(addprefix $(OUT)/py/,_core.abi3.so _net.abi3.so _grpc.so)
CTESTS := $(CTEST_SRCS:tests/c/%.c=$(OUT)/ctests/%)
FUZZERS := $(patsubst tests/fuzz/%.c,$(OUT)/fuzz/%,$(wildcard tests/fuzz/*.c))
LOADS := $(patsubst tests/bench/%.c,$(OUT)/loads/%,\
    $(filter-out %/slow_disk.c %/slow_motion.c,$(wildcard tests/bench/*.c)))

# Prints its text when the first recipe of a stage runs.
stage_id = stage-$(subst $() ,-,$(1))
stage = $(if $($(stage_id)),,$(eval $(stage_id) := begun)$(info $()  $(1)))

$(CORE_OBJS): PART := the core
$(NET_OBJS): PART := the network code
$(OUT)/obj/node/%.o: PART := dkv-node
$(OUT)/obj/csrc/py/%.o: PART := the Python extensions
$(OUT)/obj/tests/%.o: PART := the test programs

# The compiler's messages also stay next to each object, for WERROR=1.
compile = $(call stage,compiling $(PART))$(CC) $(SEES:%=-Icsrc/%) $(CFLAGS_ALL) $(1) -c -o $@ $< \
    $(if $(MAKE_TERMERR),-fdiagnostics-color) 2>$@.log; status=$$?; cat $@.log >&2; exit $$status

# Programs and libraries get their names when they are complete. Otherwise the next build could take
# the incomplete file of an interrupted build for a finished one.
link = $(CC) $(1) $(LDFLAGS_ALL) -o $@.new $^ $(2) && mv $@.new $@
archive = rm -f $@.new && $(AR) rcs $@.new $^ && mv $@.new $@

.PHONY: all gen lib node ext ctests loads fuzz always
all: node ext
gen: $(GEN_HDRS)
lib: $(LIBCORE) $(LIBNET)
node: $(NODE)
ext: $(EXT)
ctests: $(CTESTS)
loads: $(LOADS)
fuzz: $(FUZZERS)

# Naming these files keeps make from deleting them as intermediate ones.
$(GEN_SRCS) $(call obj,$(wildcard tests/c/*.c tests/fuzz/*.c tests/bench/*.c)):

$(OUT)/gen/%.pb-c.c $(OUT)/gen/%.pb-c.h &: proto/%.proto
	@mkdir -p $(@D)
	@$(call stage,generating code from proto/)
	@protoc-c --proto_path=proto --c_out=$(OUT)/gen proto/$*.proto

# The compiled form of all .proto files, as the elements of a C array, for server reflection.
$(OUT)/gen/descriptors.inc: $(PROTOS) $(GRPC_PROTOS)
	@mkdir -p $(@D)
	@$(call stage,generating code from proto/)
	@protoc-c --proto_path=proto --include_imports \
	    --descriptor_set_out=$(@:.inc=.bin) $^ && \
	    od -An -v -tx1 $(@:.inc=.bin) | sed 's/ \(..\)/0x\1,/g' > $@.new && mv $@.new $@

# DKV_VERSION, from the only file that defines it.
$(OUT)/gen/dkv_version.h: dkv/_version.py
	@mkdir -p $(@D)
	@sed -n 's/^__version__ = \(.*\)$$/#define DKV_VERSION \1/p' $< > $@

# Our warnings do not apply to generated code.
$(OUT)/gen/%.o: $(OUT)/gen/%.c $(GEN_HDRS)
	@$(call compile,-w)

$(OUT)/obj/csrc/py/%.o: csrc/py/%.c | $(GEN_HDRS)
	@mkdir -p $(@D)
	@$(call compile,$(PY_CFLAGS))

$(OUT)/obj/csrc/commands/script/%.o: csrc/commands/script/%.c | $(GEN_HDRS)
	@mkdir -p $(@D)
	@$(call compile,$(LUA_CFLAGS))

# Optimising a test takes longer than running it. The libraries that it calls are optimised.
$(OUT)/obj/tests/c/test_%.o: tests/c/test_%.c | $(GEN_HDRS)
	@mkdir -p $(@D)
	@$(call compile,-O0)

$(OUT)/obj/%.o: %.c | $(GEN_HDRS)
	@mkdir -p $(@D)
	@$(call compile)

$(LIBCORE): $(CORE_OBJS)
	@mkdir -p $(@D)
	@$(archive)

$(LIBNET): $(NET_OBJS)
	@mkdir -p $(@D)
	@$(archive)

$(NODE): $(call obj,$(NODE_SRCS)) $(LIBNET) $(LIBCORE)
	@mkdir -p $(@D)
	@$(call link,,$(NODE_LIBS))

$(OUT)/py/_core.abi3.so: $(call obj,$(PY_CORE_SRCS) $(PY_COMMON_SRCS)) \
		$(call obj,$(addprefix csrc/shell/host/,metrics.c shares.c)) $(LIBCORE)
	@mkdir -p $(@D)
	@$(call link,-shared,$(CORE_LIBS))

$(OUT)/py/_net.abi3.so: $(call obj,$(PY_NET_SRCS) $(PY_COMMON_SRCS)) $(LIBNET) $(LIBCORE)
	@mkdir -p $(@D)
	@$(call link,-shared,$(CORE_LIBS) -ldl)

# All that needs gRPC; _net loads it at the first use.
$(OUT)/py/_grpc.so: $(call obj,$(PY_GRPC_SRCS)) $(LIBNET) $(LIBCORE)
	@mkdir -p $(@D)
	@$(call link,-shared,$(NET_LIBS))

# gold and lld link faster than ld, but gold warns about the symbols of sanitizers. Most
# tests do not use gRPC, and start faster without loading it.
CTEST_LINKER := $(if $(SAN),lld,gold)
CTEST_LDFLAGS := $(if $(shell command -v ld.$(CTEST_LINKER)),-fuse-ld=$(CTEST_LINKER)) \
    -Wl,--as-needed
$(OUT)/ctests/%: $(OUT)/obj/tests/c/%.o $(LIBNET) $(LIBCORE)
	@mkdir -p $(@D)
	@$(call link,$(CTEST_LDFLAGS),$(NET_LIBS))

$(OUT)/loads/%: $(OUT)/obj/tests/bench/%.o $(LIBNET) $(LIBCORE)
	@mkdir -p $(@D)
	@$(call link,,$(NET_LIBS))

$(OUT)/loads/slow_motion.so: tests/bench/slow_motion.c
	@mkdir -p $(@D)
	@$(CC) -O2 -D_GNU_SOURCE -shared -fPIC -o $@ $< -ldl

FUZZED := $(addprefix $(OUT)/obj/,node/config.o node/fields.o node/listen.o \
                                  node/password_file.o node/sources.o) \
    $(addprefix $(OUT)/obj/csrc/net/rpc/,address.o kinds.o native.o native_server.o socket.o)
$(OUT)/fuzz/%: $(OUT)/obj/tests/fuzz/%.o $(FUZZED) $(LIBCORE)
	@mkdir -p $(@D)
	@$(call link,-fsanitize=fuzzer,$(CORE_LIBS) -lyaml)

# WERROR=1 uses the objects of a build without it, except those that the compiler has warned about.
ifneq ($(WERROR),)
$(basename $(shell find $(OUT) -name '*.o.log' -size +0 2>/dev/null)): always
endif

-include $(shell find $(OUT) -name '*.d' 2>/dev/null)
