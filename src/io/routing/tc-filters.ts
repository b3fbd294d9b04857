/**
 * Traffic control through rtnetlink(7), in the network namespace of the calling thread. No function
 * starts a process or blocks the thread. Each throws a `SyscallError` if the kernel refuses.
 */
import {
  askRoute,
  attribute32,
  attributesOf,
  attributeText,
  ignoring,
  NLM_F_CREATE,
  NLM_F_EXCL,
  NLM_F_REPLACE,
  nested,
  textOf,
} from './netlink.ts';

// Constants from linux/rtnetlink.h, pkt_sched.h and pkt_cls.h.
const RTM_NEWQDISC = 36;
const RTM_DELQDISC = 37;
const RTM_NEWTFILTER = 44;
const RTM_DELTFILTER = 45;
const RTM_GETTFILTER = 46;
const TC_HEADER_BYTES = 20;
const TC_H_ROOT = 0xffff_ffff;
const TC_H_CLSACT = 0xffff_fff1;
const CLSACT_HANDLE = 0xffff_0000;
const PARENTS = { ingress: 0xffff_fff2, egress: 0xffff_fff3 } as const;
const TCA_KIND = 1;
const TCA_OPTIONS = 2;
const TCA_BPF_FD = 6;
const TCA_BPF_NAME = 7;
const TCA_BPF_FLAGS = 8;
const TCA_BPF_FLAG_ACT_DIRECT = 1;
/** `ETH_P_ALL` in network byte order. */
const ALL_PROTOCOLS = 0x0300;

/**
 * Priority and handle of weft's filter on a hook. The priority is below those that the kernel
 * assigns (from 49152 down), and leaves room for an operator's filters in front.
 */
const PRIORITY = 4789;
const HANDLE = 1;
const FILTER_INFO = PRIORITY * 0x1_0000 + ALL_PROTOCOLS;

/** Hook of the `clsact` queueing discipline. */
export type TcHook = keyof typeof PARENTS;

/** BPF program of type `sched_cls`. */
export interface TcProgram {
  readonly fd: number;
  /** Name that `tc filter show` prints. */
  readonly name: string;
}

/**
 * Attaches a program to a hook in direct-action mode, and adds `clsact` if necessary. Atomically
 * replaces the program that weft attached there before. The filter outlives this process.
 */
export async function attachFilter(index: number, hook: TcHook, program: TcProgram): Promise<void> {
  await askRoute({
    what: `add clsact to interface ${index}`,
    type: RTM_NEWQDISC,
    flags: NLM_F_CREATE | NLM_F_EXCL,
    body: [tcHeader(index, CLSACT_HANDLE, TC_H_CLSACT), attributeText(TCA_KIND, 'clsact')],
  }).catch(ignoring('EEXIST'));
  await askRoute({
    what: `attach the program ${program.name} to interface ${index}`,
    type: RTM_NEWTFILTER,
    flags: NLM_F_CREATE | NLM_F_REPLACE,
    body: [
      ...filterOf(index, hook),
      nested(TCA_OPTIONS, [
        attribute32(TCA_BPF_FD, program.fd),
        attributeText(TCA_BPF_NAME, program.name),
        attribute32(TCA_BPF_FLAGS, TCA_BPF_FLAG_ACT_DIRECT),
      ]),
    ],
  });
}

/** Returns the name of weft's filter on a hook, or undefined if filter or interface is missing. */
export async function filterName(index: number, hook: TcHook): Promise<string | undefined> {
  const what = `read the filter of interface ${index}`;
  const request = { what, type: RTM_GETTFILTER, body: filterOf(index, hook) };
  const [answer] = await askRoute(request).catch(isMissing);
  const options = answer && attributesOf(answer.body, TC_HEADER_BYTES).get(TCA_OPTIONS);
  return options && textOf(attributesOf(options).get(TCA_BPF_NAME));
}

/** Removes weft's filter from a hook, if it exists. Leaves `clsact`, which others may share. */
export async function detachFilter(index: number, hook: TcHook): Promise<void> {
  const what = `detach the program from interface ${index}`;
  await askRoute({ what, type: RTM_DELTFILTER, body: filterOf(index, hook) }).catch(isMissing);
}

/** Removes `clsact` unless one of its hooks has a filter. Leaves an `ingress` discipline alone. */
export async function removeIdleClsact(index: number): Promise<void> {
  const what = `remove clsact from interface ${index}`;
  for (const parent of Object.values(PARENTS)) {
    const request = {
      what,
      type: RTM_GETTFILTER,
      isDump: true,
      body: [tcHeader(index, 0, parent)],
    };
    if ((await askRoute(request)).length > 0) return;
  }
  const body = [tcHeader(index, CLSACT_HANDLE, TC_H_CLSACT), attributeText(TCA_KIND, 'clsact')];
  await askRoute({ what, type: RTM_DELQDISC, body }).catch(isMissing);
}

/** Sets an interface's root queueing discipline to `noqueue`. Fastest while the interface is down. */
export async function setNoqueue(index: number, netnsPath?: string): Promise<void> {
  const request = {
    what: `set noqueue on interface ${index}`,
    type: RTM_NEWQDISC,
    flags: NLM_F_CREATE | NLM_F_REPLACE,
    body: [tcHeader(index, 0, TC_H_ROOT), attributeText(TCA_KIND, 'noqueue')],
  };
  await askRoute(request, netnsPath);
}

/** Ignores the errors for a missing interface, a missing filter and a missing `clsact` (EINVAL). */
const isMissing = ignoring('ENODEV', 'ENOENT', 'EINVAL');

function filterOf(index: number, hook: TcHook): readonly Uint8Array[] {
  return [tcHeader(index, HANDLE, PARENTS[hook], FILTER_INFO), attributeText(TCA_KIND, 'bpf')];
}

/** Encodes a `tcmsg`. */
function tcHeader(index: number, handle: number, parent: number, info = 0): Uint8Array {
  const header = Buffer.alloc(TC_HEADER_BYTES);
  header.writeInt32LE(index, 4);
  header.writeUInt32LE(handle, 8);
  header.writeUInt32LE(parent, 12);
  header.writeUInt32LE(info, 16);
  return header;
}
