#!/bin/sh
# Runs iptables or ip6tables with the backend in which the host's Docker Engine keeps its rules.
name=${0##*/}
# Query the legacy backend only if it has tables, because a query would create them.
if read -r _ 2>/dev/null <"/proc/net/${name%tables}_tables_names" &&
  "$name-legacy" --wait 5 -S DOCKER-USER >/dev/null 2>&1; then
  exec "$name-legacy" "$@"
fi
exec "$name-nft" "$@"
