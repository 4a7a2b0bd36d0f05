# Builds the wheel without compiled code, dkv-VERSION-py3-none-any.whl; see dkv/_portable.
#
#   make -f csrc/release/portable.mk portable PYTHON=.venv/bin/python
#
# Only its page is compiled, so it needs the licences of what is linked into that.

DIST ?= dist

include csrc/simulator/page/page.mk

$(OUT)/licenses: $(SRC)/protobuf-c/.pin $(SRC)/xxhash/.pin $(SRC)/ziglang/.pin
	@rm -rf $@; mkdir -p $@
	@for name in protobuf-c xxhash; do \
	    cat $(SRC)/$$name/LICENSE $(SRC)/$$name/debian/copyright > $@/$$name || exit; done
	@cd $(SRC)/ziglang/ziglang; \
	    cat LICENSE lib/libc/wasi/LICENSE* lib/libc/musl/COPYRIGHT > $(CURDIR)/$@/wasi-libc

.PHONY: portable
portable: page $(OUT)/licenses
	@echo "  packing the wheel for other systems"; rm -rf $(OUT)/package; mkdir -p $(DIST)
	@DKV_PORTABLE=1 $(PYTHON) -m pip wheel -q --no-deps --no-build-isolation --no-index \
	    -w $(OUT)/package .
	@$(PYTHON) csrc/release/sbom.py $(OUT)/package/*.whl $(SRC) protobuf-c xxhash ziglang
	@mv $(OUT)/package/*.whl $(DIST)
