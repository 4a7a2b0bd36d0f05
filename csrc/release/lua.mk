# Lua for the wheels: $(OUT)/lua.a. It lacks the libraries for files, processes, modules and
# debugging. wheels.mk includes this file after libraries.mk.

LUA_OBJS := $(patsubst %,$(OUT)/lua5.1/%.o,lapi lauxlib lbaselib lcode ldebug ldo ldump lfunc lgc \
    llex lmathlib lmem lobject lopcodes lparser lstate lstring lstrlib ltable ltablib ltm lundump \
    lvm lzio)

# Debian's luaconf.h includes this file, for the paths of modules.
$(OUT)/lua5.1/lua5.1-deb-multiarch.h:
	@mkdir -p $(@D)
	@echo '#define DEB_HOST_MULTIARCH ""' > $@

$(LUA_OBJS): $(OUT)/lua5.1/%.o: $(call pins,lua5.1) $(HERE)/lua.mk \
    $(OUT)/lua5.1/lua5.1-deb-multiarch.h
	@$(CC) $(LIBRARY_FLAGS) -fwrapv -ffp-contract=off -DLUA_USE_POSIX -I$(@D) -c -o $@ \
	    $(SRC)/lua5.1/src/$*.c

$(OUT)/lua.a: $(LUA_OBJS)
	@rm -f $@.new; $(AR) rcs $@.new $^ && mv $@.new $@
