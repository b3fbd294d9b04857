import type { Side } from '../ground.ts';

/** Baseline without an overlay: IPv4 from host to host on the underlay. */
export const veth: Side = {
  name: 'veth',
  build: async ({ hosts: [from, to] }) => ({ from, to, address: to.address }),
};

/** Baseline without an overlay: IPv6 from host to host on the underlay. */
export const vethV6: Side = {
  name: 'veth',
  build: async ({ hosts: [from, to] }) => ({ from, to, address: to.address6 }),
};
