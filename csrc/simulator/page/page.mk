# Builds the page of `dkv play`, build/page/dkv.html: the core and the simulator as WebAssembly, and
# the files of csrc/simulator/page/web, in one file.
#
#   make -f csrc/simulator/page/page.mk PYTHON=.venv/bin/python
#
# The compiler is Zig's clang, as for the wheels (see csrc/release/wheels.mk), and so are the
# sources of the two libraries.

TOP ?= build/wheels
OUT ?= build/page
PYTHON ?= python3

SRC := $(TOP)/sources
WEB := csrc/simulator/page/web
MEMORY := $(OUT)/obj/csrc/simulator/page/memory.o
ZIG := $(CURDIR)/$(SRC)/ziglang/ziglang/zig
export ZIG_GLOBAL_CACHE_DIR := $(CURDIR)/$(TOP)/zig-cache
export ZIG_LOCAL_CACHE_DIR := $(ZIG_GLOBAL_CACHE_DIR)

FETCH := $(PYTHON) csrc/release/fetch.py $(SRC) protobuf-c xxhash ziglang
ifneq ($(shell $(FETCH) >&2 && echo done),done)
$(error the sources are not complete)
endif

CC := $(ZIG) cc -target wasm32-wasi
# Zig defines NDEBUG, but dkv keeps its assertions.
CFLAGS := -g0 -UNDEBUG -DDKV_WITHOUT_OPENSSL -fno-PIC -I$(CURDIR)/$(OUT)/include
# What csrc/simulator/page/web/cluster.js calls.
EXPORTS := malloc free dkv_film_new dkv_film_is_possible \
    $(addprefix dkv_play_,new del run do now_us moment_us agrees link world start_ns) \
    $(addprefix dkv_scene_,new del select ring look messages)

comma := ,

.PHONY: page always
page: $(OUT)/dkv.html

$(OUT)/dkv.html: $(OUT)/dkv.wasm $(wildcard $(WEB)/*) csrc/simulator/page/bundle.py dkv/_version.py
	@echo "  packing the page"; $(PYTHON) csrc/simulator/page/bundle.py $(WEB) $< $@

# memory.o replaces a part of the C library. From an archive, the linker would not take it.
$(OUT)/dkv.wasm: $(MEMORY) $(OUT)/protobuf-c.o $(OUT)/libdkv-core.a csrc/simulator/page/page.mk
	@$(CC) -O2 -mexec-model=reactor -Wl,--gc-sections,--strip-all \
	    $(addprefix -Wl$(comma)--export=,$(EXPORTS)) -o $@ $(filter-out %.mk,$^)

$(MEMORY): $(OUT)/libdkv-core.a ;

$(OUT)/libdkv-core.a: $(OUT)/include always
	@$(MAKE) -f csrc/build.mk $@ OUT=$(OUT) PYTHON=$(PYTHON) CC="$(CC)" \
	    AR="$(ZIG) ar" CFLAGS="$(CFLAGS)" GRPC_CFLAGS= SCRIPT_DIR= OPT=-Os

$(OUT)/protobuf-c.o: $(OUT)/include
	@$(CC) -O2 -w $(CFLAGS) -c -o $@ $(SRC)/protobuf-c/protobuf-c/protobuf-c.c

$(OUT)/include: $(SRC)/protobuf-c/.pin $(SRC)/xxhash/.pin
	@rm -rf $@; mkdir -p $@/protobuf-c
	@cp $(SRC)/xxhash/xxhash.h $@
	@cp $(SRC)/protobuf-c/protobuf-c/protobuf-c.h $@/protobuf-c
