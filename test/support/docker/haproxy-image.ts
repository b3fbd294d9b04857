import { HTTP_PROXY_IMAGE } from '../../../src/protocol/options/http-routes.ts';

/**
 * Image with dash and Debian's HAProxy, under the name and with the user, folder and entrypoint of
 * the official image. Pass it in an engine's `images`.
 */
export const HAPROXY_IMAGE = HTTP_PROXY_IMAGE;

/** The official image also has the stop signal SIGUSR1, which `docker import` cannot set. */
export const HAPROXY_SETTINGS = [
  'ENTRYPOINT ["docker-entrypoint.sh"]',
  'CMD ["haproxy", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]',
  'USER haproxy',
  'WORKDIR /var/lib/haproxy',
];

/** Shell script that adds HAProxy to an image. */
export const HAPROXY = `
  mkdir -p "$1/usr/local/sbin" "$1/usr/local/bin" "$1/var/lib/haproxy"
  chmod 755 "$1"
  chown 99:99 "$1/var/lib/haproxy"
  cp -L "$(command -v dash)" "$1/bin/sh"
  cp -L "$(command -v haproxy)" "$1/usr/local/sbin"
  cp -L --parents $(ldd "$1/bin/sh" "$1/usr/local/sbin/haproxy" | grep -o '/[^ ]* ' | sort -u) "$1"
  entrypoint="$1/usr/local/bin/docker-entrypoint.sh"
  printf '%s\\n' '#!/bin/sh' '[ "$1" = haproxy ] || exec "$@"' 'shift' 'exec haproxy -W -db "$@"' >"$entrypoint"
  chmod 755 "$entrypoint"
  echo haproxy:x:99:99::/var/lib/haproxy:/bin/sh >>"$1/etc/passwd"
  echo haproxy:x:99: >>"$1/etc/group"`;
