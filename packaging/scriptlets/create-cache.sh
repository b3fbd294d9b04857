# Root's commands use this compile cache even if the agent never starts.
install -d -m 700 "$DPKG_ROOT/var/cache/weft"
