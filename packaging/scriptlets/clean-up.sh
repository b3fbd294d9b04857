# Stop the tasks and restore the host's network. A failure must not block the removal.
/usr/lib/weft/weft cleanup ||
  echo "weft: Tasks and interfaces may remain until the next boot." >&2
