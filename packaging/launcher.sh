#!/bin/sh
# Runs the program of this file's name with the Node beside this file. Needs no PATH.
self=$(command -p readlink -f -- "$0") || exit
# Root shares the agent's compile cache, which the removal of a package deletes.
if [ -O /var/cache/weft ]; then export NODE_COMPILE_CACHE="${NODE_COMPILE_CACHE-/var/cache/weft}"; fi
exec "${self%/*}/node" "$self.mjs" "$@"
