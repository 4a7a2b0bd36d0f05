# The libraries that dkv links, compiled from source for $(TARGET): OpenSSL, gRPC's C core with
# abseil, protobuf-c, libyaml, zlib. xxHash is only a header. wheels.mk includes this file; it
# defines CC, CXX, AR and the directories.
#
#   $(OUT)/processor.o, $(OUT)/libraries.a, $(OUT)/openssl/lib{ssl,crypto}.a, $(OUT)/include

# The linker drops what dkv does not use, and nothing of the rest is visible outside.
LIBRARY_FLAGS := -O2 -g0 -DNDEBUG -fPIC -fvisibility=hidden -ffunction-sections -fdata-sections -w
# The files that state which version of each package is there.
pins = $(foreach name,$(1) ziglang,$(SRC)/$(name)/.pin) $(HERE)/libraries.mk

# ---- OpenSSL ----

# TLS 1.2 and 1.3 need none of these.
WITHOUT := $(addprefix no-,apps argon2 aria autoload-config bf blake2 camellia cast cmac cmp cms \
    comp ct des dgram docs dso dtls engine gost http idea legacy makedepend md4 mdc2 ml-dsa module \
    ocb psk quic rc2 rc4 rmd160 seed shared siv slh-dsa sm2 sm3 sm4 srp srtp ssl-trace ssl3 tests \
    thread-pool ts ui-console whirlpool)

$(OUT)/openssl/libssl.a: $(call pins,openssl)
	@echo "  compiling OpenSSL"; rm -rf $(@D); mkdir -p $(@D)
	@cd $(@D) && { CC="$(CC)" AR="$(AR)" RANLIB=true perl $(CURDIR)/$(SRC)/openssl/Configure \
	    linux-$(ARCH) $(WITHOUT) $(LIBRARY_FLAGS) && $(MAKE) build_libs; } >log 2>&1 || \
	    { tail log; exit 1; }

# ---- gRPC's core with abseil ----

GRPC_OBJS := $(patsubst %,$(OUT)/%.o,$(shell grep -v '^\#' $(HERE)/grpc.txt)) $(OUT)/registry.o
C_FLAGS := $(LIBRARY_FLAGS) -pthread $(addprefix -I$(SRC)/,abseil grpc grpc/include \
    grpc/src/core/ext/upb-generated grpc/src/core/ext/upbdefs-generated \
    grpc/third_party/address_sorting/include grpc/third_party/upb grpc/third_party/xxhash zlib \
    openssl/include) -I$(OUT)/openssl/include
CXX_FLAGS := -std=c++17 -fno-exceptions $(C_FLAGS) -DGRPC_ARES=0 -DGRPC_NO_XDS -DGRPC_NO_RLS \
    -Wno-missing-template-arg-list-after-template-kw

$(GRPC_OBJS) $(OUT)/common.pch: $(call pins,abseil grpc zlib) $(OUT)/openssl/libssl.a

$(OUT)/common.pch: $(HERE)/common.hpp
	@echo "  compiling gRPC and the other libraries; this takes some minutes"
	@$(CXX) $(CXX_FLAGS) -x c++-header -Xclang -fpch-instantiate-templates -o $@ $<

$(OUT)/%.cc.o: $(OUT)/common.pch
	@mkdir -p $(@D)
	@$(CXX) $(CXX_FLAGS) -include-pch $< -c -o $@ $(SRC)/$*.cc

$(OUT)/registry.o: $(HERE)/registry.cc $(OUT)/common.pch
	@$(CXX) $(CXX_FLAGS) -c -o $@ $<

# The files of gRPC that dkv changes.
CHANGED := $(addprefix $(OUT)/grpc/src/core/ext/transport/chttp2/transport/,flow_control.cc.o \
    hpack_parser.cc.o parsing.cc.o)
$(CHANGED): $(OUT)/%.cc.o: $(HERE)/*.patch
	@mkdir -p $(@D)
	@patch --quiet --fuzz=0 --reject-file=- --output=$(OUT)/$*.cc $(SRC)/$*.cc \
	    $(HERE)/$(*F).patch || { echo "$(*F).patch does not fit this version of gRPC" >&2; exit 1; }
	@$(CXX) $(CXX_FLAGS) -c -o $@ $(OUT)/$*.cc

# ---- libraries in C ----

YAML_FLAGS := -I$(SRC)/libyaml/include -DYAML_VERSION_MAJOR=0 -DYAML_VERSION_MINOR=2 \
    -DYAML_VERSION_PATCH=5 -DYAML_VERSION_STRING='"0.2.5"'
C_OBJS := $(patsubst %,$(OUT)/%.c.o,protobuf-c/protobuf-c/protobuf-c \
    $(addprefix libyaml/src/,api loader parser reader scanner) \
    $(addprefix zlib/,adler32 compress crc32 deflate infback inffast inflate inftrees trees \
        uncompr zutil))

$(C_OBJS): $(call pins,protobuf-c libyaml zlib)

$(OUT)/%.c.o:
	@mkdir -p $(@D)
	@$(CC) $(C_FLAGS) $(YAML_FLAGS) -I$(SRC)/protobuf-c -D_GNU_SOURCE \
	    -DHAVE_UNISTD_H -c -o $@ $(SRC)/$*.c

# ---- the results ----

$(OUT)/libraries.a: $(GRPC_OBJS) $(C_OBJS)
	@rm -f $@.new; $(AR) rcs $@.new $^ && mv $@.new $@

# Not in the archive: the linker would leave it out, as nothing refers to it.
$(OUT)/processor.o: $(HERE)/processor.c $(call pins)
	@mkdir -p $(@D)
	@$(CC) $(LIBRARY_FLAGS) -c -o $@ $<

# Debian's Python.h includes a file from a directory named after the processor, where clang does not
# search. The types of both processors have equal sizes.
$(OUT)/include: $(call pins,protobuf-c libyaml xxhash)
	@rm -rf $@; mkdir -p $@/protobuf-c
	@cp $(SRC)/xxhash/xxhash.h $(SRC)/libyaml/include/yaml.h $@
	@cp $(SRC)/protobuf-c/protobuf-c/protobuf-c.h $@/protobuf-c
	@ln -s /usr/include/$$(uname -m)-linux-gnu $@/$(ARCH)-linux-gnu
