// Starts test processes, each with its own share of the CPU.
//
// A kernel with autogroups divides the CPU between sessions first (sched(7)), and every task has a
// session. In the runner's session, all agents together would weigh as much as one task.
import { spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';

/** Nice value that gives three times the share of others. Only root may set it. */
const PREFERRED_NICE = '-5';
/** Signals that a terminal sends only to its own session. */
const INTERRUPTS = ['SIGINT', 'SIGTERM', 'SIGHUP'];

const running = new Set();

/** Starts a command in a new session. It gets SIGTERM if this process is interrupted. */
export function startTestProcess(command, env, isPreferred) {
  const isRaised = isPreferred && process.geteuid?.() === 0;
  const [program, ...args] = [...(isRaised ? ['nice', '-n', PREFERRED_NICE] : []), ...command];
  const child = spawn(program, args, { env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] });
  if (isRaised) raiseSession(child.pid);
  if (running.size === 0) for (const signal of INTERRUPTS) process.once(signal, interrupt);
  running.add(child);
  return child.once('exit', () => {
    running.delete(child);
    if (running.size === 0) for (const signal of INTERRUPTS) process.off(signal, interrupt);
  });
}

function raiseSession(pid) {
  try {
    writeFileSync(`/proc/${pid}/autogroup`, PREFERRED_NICE);
  } catch {
    // The kernel has no autogroups, or a container lacks CAP_SYS_NICE.
  }
}

function interrupt(signal) {
  // Labs remove their hosts on SIGTERM, but not on SIGHUP.
  for (const { pid } of running) process.kill(-pid, 'SIGTERM');
  process.kill(process.pid, signal);
}
