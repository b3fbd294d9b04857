import { execFile } from 'node:child_process';
import { promisify } from 'node:util';

const run = promisify(execFile);

/** Runs `dig` and returns its output. Queries 127.0.0.1 unless an `@server` argument is given. */
export async function dig(port: number, ...args: readonly string[]): Promise<string> {
  const server = args.some((arg) => arg.startsWith('@')) ? [] : ['@127.0.0.1'];
  const command = [...server, '-p', String(port), '+tries=1', '+time=20', ...args];
  return (await run('dig', command)).stdout;
}

/** Runs `dig +short` and returns the record data, sorted. */
export async function digShort(port: number, ...args: readonly string[]): Promise<string[]> {
  const text = await dig(port, '+short', ...args);
  return text.split('\n').filter(Boolean).sort();
}

/** Runs `dig` and returns the response status, such as NXDOMAIN. */
export async function digStatus(port: number, ...args: readonly string[]): Promise<string> {
  return /status: (\w+)/.exec(await dig(port, ...args))?.[1] ?? 'none';
}
