#!/bin/sh
# Runs the program of this file's name with the Node beside this file. Needs no PATH.
self=$(command -p readlink -f -- "$0") || exit
exec "${self%/*}/node" "${self%/*}/bin/${self##*/}.mjs" "$@"
