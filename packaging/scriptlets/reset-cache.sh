# The compile cache of an earlier version has no further use.
rm -rf "$DPKG_ROOT/var/cache/weft" || true
install -d -m 700 "$DPKG_ROOT/var/cache/weft"
