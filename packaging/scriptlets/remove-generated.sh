if [ "$(readlink "$DPKG_ROOT/opt/cni/bin/weft-cni")" = /usr/lib/weft/weft-cni ]; then
  { rm "$DPKG_ROOT/opt/cni/bin/weft-cni" && rmdir "$DPKG_ROOT/opt/cni/bin" "$DPKG_ROOT/opt/cni"; } 2>/dev/null || true
fi
rm -rf "$DPKG_ROOT/var/cache/weft"
