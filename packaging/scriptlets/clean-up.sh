# Stop the tasks and restore the host's network. A failure or a hang must not block the removal.
# rpm 4.20 can run scriptlets in private namespaces, so use those of init, except in a chroot.
enter=
if [ / -ef /proc/1/root ] && nsenter --target 1 --mount --net true 2>/dev/null; then
  enter="nsenter --target 1 --mount --net"
fi
timeout --foreground 600 $enter /usr/lib/weft/weft cleanup ||
  echo "weft: Tasks and interfaces may remain until the next boot." >&2
