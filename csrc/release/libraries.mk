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

GRPC := $(SRC)/grpcio
UNITS := $(shell sed -n 's/^\[\(.*\)\]$$/\1/p' $(HERE)/grpc.txt)
GRPC_OBJS := $(UNITS:%=$(OUT)/units/%.o)
CHANGED := $(addprefix $(OUT)/,hpack_parser.o memory_quota.o ssl_transport_security.o)
C_FLAGS := $(LIBRARY_FLAGS) -pthread $(addprefix -I$(GRPC)/,. include src/core/ext/upb-gen \
    src/core/ext/upbdefs-gen $(addprefix third_party/,abseil-cpp address_sorting/include upb \
    utf8_range xxhash)) -I$(SRC)/zlib -I$(SRC)/openssl/include -I$(OUT)/openssl/include
# With final experiments, no variable can switch gRPC to code that dkv has not tested.
CXX_FLAGS := -std=c++17 -fno-exceptions $(C_FLAGS) $(addprefix -DGRPC_,ARES=0 NO_XDS NO_RLS \
    NO_ZTRACE NO_FILTER_FUSION DISABLE_LATENT_SEE EXPERIMENTS_ARE_FINAL \
    EXPERIMENTAL_TEMPORARILY_DISABLE_PH2)

$(GRPC_OBJS) $(OUT)/common.pch: $(call pins,grpcio) $(OUT)/openssl/libssl.a

$(OUT)/common.pch: $(HERE)/common.hpp
	@echo "  compiling gRPC and the other libraries; this takes some minutes"
	@$(CXX) $(CXX_FLAGS) -x c++-header -Xclang -fpch-instantiate-templates -o $@ $<

# A unit includes the files of a section of grpc.txt. It is written only if they have changed.
$(GRPC_OBJS:.o=.cc): $(OUT)/units/%.cc: $(HERE)/grpc.txt
	@mkdir -p $(@D)
	@sed -n '/^\[$*\]$$/,/^$$/s/^[a-z].*\.cc$$/#include "&"/p' $< > $@.new
	@cmp -s $@.new $@ && rm $@.new || mv $@.new $@

$(GRPC_OBJS) $(CHANGED): %.o: %.cc $(OUT)/common.pch
	@$(CXX) $(CXX_FLAGS) $(if $(filter abseil%,$(@F)),,-include-pch $(OUT)/common.pch) -c -o $@ $<

# Each patch names the file that it changes.
$(CHANGED:.o=.cc): $(OUT)/%.cc: $(HERE)/%.patch $(call pins,grpcio)
	@mkdir -p $(@D)
	@patch --quiet --fuzz=0 --reject-file=- --output=$@.new \
	    $(GRPC)/$$(sed -n 's,^--- a/,,p' $<) $< || \
	    { echo "$(<F) does not fit this version of gRPC" >&2; exit 1; }
	@mv $@.new $@

OWN_OBJS := $(addprefix $(OUT)/,engine.o omitted.o registry.o)
$(OWN_OBJS): $(OUT)/%.o: $(HERE)/%.cc $(OUT)/common.pch
	@$(CXX) $(CXX_FLAGS) -include-pch $(OUT)/common.pch -c -o $@ $<

# ---- libraries in C ----

YAML_FLAGS := -I$(SRC)/libyaml/include -DYAML_VERSION_MAJOR=0 -DYAML_VERSION_MINOR=2 \
    -DYAML_VERSION_PATCH=5 -DYAML_VERSION_STRING='"0.2.5"'
C_OBJS := $(patsubst %,$(OUT)/%.c.o,protobuf-c/protobuf-c/protobuf-c \
    $(shell sed -n 's,^\([a-z].*\)\.c$$,grpcio/\1,p' $(HERE)/grpc.txt) \
    $(addprefix libyaml/src/,api loader parser reader scanner) \
    $(addprefix zlib/,adler32 compress crc32 deflate infback inffast inflate inftrees trees \
        uncompr zutil))

$(C_OBJS): $(call pins,grpcio protobuf-c libyaml zlib)

$(OUT)/%.c.o:
	@mkdir -p $(@D)
	@$(CC) $(C_FLAGS) $(YAML_FLAGS) -I$(SRC)/protobuf-c -D_GNU_SOURCE \
	    -DHAVE_UNISTD_H -c -o $@ $(SRC)/$*.c

# ---- the results ----

$(OUT)/libraries.a: $(GRPC_OBJS) $(CHANGED) $(OWN_OBJS) $(C_OBJS)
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
