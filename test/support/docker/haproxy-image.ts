import { HTTP_PROXY_IMAGE } from '../../../src/protocol/options/http-routes.ts';
import { HAPROXY_ROOT } from '../http/haproxy-programs.ts';

/**
 * Image with dash and Debian's HAProxy 3.0, under the name and with the user, folder and entrypoint
 * of the official image. Pass it in an engine's `images`.
 */
export const HAPROXY_IMAGE = HTTP_PROXY_IMAGE;

/** The official image also has the stop signal SIGUSR1, which `docker import` cannot set. */
export const HAPROXY_SETTINGS = [
  'ENTRYPOINT ["docker-entrypoint.sh"]',
  'CMD ["haproxy", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]',
  'USER haproxy',
  'WORKDIR /var/lib/haproxy',
];

/** Shell script that adds HAProxy to an image. This machine's loader cache does not fit it. */
export const HAPROXY = `
  rm -r "$1/bin" "$1/etc/ld.so.cache"
  tar -C ${HAPROXY_ROOT} --exclude ./haproxy -c . | tar -C "$1" -x
  mkdir -p "$1/usr/local/sbin" "$1/usr/local/bin" "$1/var/lib/haproxy"
  chmod 755 "$1"
  chown 99:99 "$1/var/lib/haproxy"
  mv "$1/usr/sbin/haproxy" "$1/usr/local/sbin"
  entrypoint="$1/usr/local/bin/docker-entrypoint.sh"
  printf '%s\\n' '#!/bin/sh' '[ "$1" = haproxy ] || exec "$@"' 'shift' 'exec haproxy -W -db "$@"' >"$entrypoint"
  chmod 755 "$entrypoint"
  echo haproxy:x:99:99::/var/lib/haproxy:/bin/sh >>"$1/etc/passwd"
  echo haproxy:x:99: >>"$1/etc/group"`;
