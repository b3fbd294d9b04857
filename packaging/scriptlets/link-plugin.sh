# containerd, CRI-O and Nomad look for plugins in /opt/cni/bin. The package does not own the link,
# because /opt may be read-only or hold the administrator's own copy.
if [ ! -e "$DPKG_ROOT/opt/cni/bin/weft-cni" ]; then
  { mkdir -p "$DPKG_ROOT/opt/cni/bin" && ln -sf /usr/lib/weft/weft-cni "$DPKG_ROOT/opt/cni/bin"; } || true
fi
