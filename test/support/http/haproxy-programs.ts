// The oldest supported HAProxy, which is the installed one, and the version of the default image.

/** Root file system with HAProxy 3.0 and dash. `installHaproxy` of scripts/suites.mjs unpacks it. */
export const HAPROXY_ROOT = '/var/cache/weft-tests/haproxy-trixie';

/** Command that starts each version on this host. Append HAProxy's arguments. */
export const HAPROXY_PROGRAMS: Record<'2.6' | '3.0', readonly string[]> = {
  '2.6': ['/usr/sbin/haproxy'],
  '3.0': [`${HAPROXY_ROOT}/haproxy`],
};
