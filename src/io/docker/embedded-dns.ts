/** Address of Docker's embedded DNS server, in the network namespace of each container (libnetwork `resolver.go`). */
export const ENGINE_RESOLVER = '127.0.0.11';
/** Firewall mark that exempts weft's own queries in a container from redirection. */
export const ENGINE_RESOLVER_MARK = 0x7765_6674;
