# Lua for the wheels: $(OUT)/lua.a. It lacks the libraries for files, processes, modules and
# debugging. wheels.mk includes this file after libraries.mk.

LUA_OBJS := $(patsubst %,$(OUT)/lua5.1/%.o,lapi lauxlib lbaselib lcode ldebug ldo ldump lfunc lgc \
    llex lmathlib lmem lobject lopcodes lparser lstate lstring lstrlib ltable ltablib ltm lundump \
    lvm lzio)

# Debian's luaconf.h includes this file, for the paths of modules.
$(OUT)/lua5.1/lua5.1-deb-multiarch.h:
	@mkdir -p $(@D)
	@echo '#define DEB_HOST_MULTIARCH ""' > $@

# The file that dkv changes.
$(OUT)/lua5.1/lstring.c: $(HERE)/lstring.patch $(call pins,lua5.1)
	@mkdir -p $(@D)
	@patch --quiet --fuzz=0 --reject-file=- --output=$@.new $(SRC)/lua5.1/src/$(@F) $< || \
	    { echo "$(<F) does not fit this version of Lua" >&2; exit 1; }
	@mv $@.new $@

$(OUT)/lua5.1/lstring.o: $(OUT)/lua5.1/lstring.c

$(LUA_OBJS): $(OUT)/lua5.1/%.o: $(call pins,lua5.1) $(HERE)/lua.mk \
    $(OUT)/lua5.1/lua5.1-deb-multiarch.h
	@$(CC) $(LIBRARY_FLAGS) -fwrapv -ffp-contract=off -DLUA_USE_POSIX -I$(@D) \
	    -I$(SRC)/lua5.1/src -c -o $@ $(or $(filter %.c,$^),$(SRC)/lua5.1/src/$*.c)

$(OUT)/lua.a: $(LUA_OBJS)
	@rm -f $@.new; $(AR) rcs $@.new $^ && mv $@.new $@
