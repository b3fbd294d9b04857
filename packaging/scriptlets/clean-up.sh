# Stop the tasks and restore the host's network. A failure must not block the removal.
# The command needs no compile cache, which would stay in root's home directory.
NODE_DISABLE_COMPILE_CACHE=1 /usr/lib/weft/weft cleanup ||
  echo "weft: Tasks and interfaces may remain until the next boot." >&2
