if [ "$(readlink "$DPKG_ROOT/opt/cni/bin/weft-cni")" = /usr/lib/weft/weft-cni ]; then
  { rm "$DPKG_ROOT/opt/cni/bin/weft-cni" && rmdir "$DPKG_ROOT/opt/cni/bin" "$DPKG_ROOT/opt/cni"; } 2>/dev/null || true
fi
rm -rf "$DPKG_ROOT/var/cache/weft"
# Without Docker, the agent has created the folder for its plugin's socket.
command -v dockerd >/dev/null || rmdir "$DPKG_ROOT/run/docker/plugins" "$DPKG_ROOT/run/docker" 2>/dev/null || true
