import { isIpAddress } from '../../core/net/ip.ts';

/** Names that public DNS cannot resolve: those without a dot, and subdomains of `localhost`. */
const LOCAL_NAME = /^(?:[a-z\d_-]+|(?:[a-z\d_-]+\.)+localhost)$/i;

/** Checks whether `host` is an address or name of the loopback interface. */
export function isLoopbackHost(host: string): boolean {
  return host === 'localhost' || host === '::1' || /^127\.\d+\.\d+\.\d+$/.test(host);
}

/**
 * Checks whether a `Host` header names this host, to prevent DNS rebinding. An attacker's domain
 * could resolve to 127.0.0.1, which would let its scripts read the responses. Names without a dot
 * are accepted, because a public domain always contains one.
 */
export function isForThisHost(header: string | null, hostname: string): boolean {
  const name = (header ?? '').replace(/:\d*$/, '').replace(/\.$/, '');
  return (
    name === '' ||
    isIpAddress(name.replace(/^\[(.*)\]$/, '$1')) ||
    LOCAL_NAME.test(name) ||
    name.toLowerCase() === hostname.toLowerCase()
  );
}

/**
 * Checks whether a request can come straight from a script of a web page. A browser adds
 * `Accept-Language` to each request, and a script cannot set `Via` (Fetch Standard, "forbidden
 * request-header"). Only such a request can be part of DNS rebinding.
 */
export function mayBeFromWebPage(headers: Headers): boolean {
  return headers.has('accept-language') && !headers.has('via');
}
