/** Names of the Linux signals in numeric order, starting at 1 (signal(7), x86 and ARM). */
const SIGNAL_NAMES = [
  'HUP',
  'INT',
  'QUIT',
  'ILL',
  'TRAP',
  'ABRT',
  'BUS',
  'FPE',
  'KILL',
  'USR1',
  'SEGV',
  'USR2',
  'PIPE',
  'ALRM',
  'TERM',
  'STKFLT',
  'CHLD',
  'CONT',
  'STOP',
  'TSTP',
  'TTIN',
  'TTOU',
  'URG',
  'XCPU',
  'XFSZ',
  'VTALRM',
  'PROF',
  'WINCH',
  'IO',
  'PWR',
  'SYS',
] as const;

/** Returns the full name of `SIGTERM`, `TERM`, `term` or `15`, or undefined if unknown. */
export function parseSignal(text: string): string | undefined {
  const name = /^\d{1,2}$/.test(text)
    ? SIGNAL_NAMES[Number(text) - 1]
    : SIGNAL_NAMES.find((known) => known === text.toUpperCase().replace(/^SIG/, ''));
  return name === undefined ? undefined : `SIG${name}`;
}
