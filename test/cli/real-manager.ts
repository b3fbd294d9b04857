// Helper that runs CLI commands against a real manager with simulated nodes.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Test } from 'tap';
import { serveHttp } from '../../src/io/http/http-server.ts';
import { FakeAgent } from '../support/manager/manager-agent.ts';
import { type LabOptions, ManagerLab } from '../support/manager/manager-lab.ts';
import { type WeftOptions, type WeftResult, weft } from './fake-agent.ts';

/** Real manager on the node `alpha`, served on a Unix socket. */
export interface RealManager {
  readonly lab: ManagerLab;
  /** ID of the node `alpha`. */
  readonly nodeId: string;
  /** Simulated agent of the node `alpha`. */
  readonly agent: FakeAgent;
  /** Path of the Unix socket. */
  readonly socket: string;
  /** Runs a command line. `stack` is the content of `stack.yml`. */
  readonly run: (line: string, stack?: string, options?: WeftOptions) => Promise<WeftResult>;
  /** Runs a command line that must succeed. */
  readonly must: (line: string, stack?: string) => Promise<void>;
  /** Delays the next POST request, other than a dry run, until `action` has finished. */
  readonly beforeNextWrite: (action: () => Promise<unknown>) => void;
}

/** Serves a manager until the test ends. */
export async function startRealManager(t: Test, options: LabOptions = {}): Promise<RealManager> {
  const lab = await ManagerLab.start({ isStateShared: true, ...options });
  const agent = await FakeAgent.join(lab, 'alpha', 'manager');
  const directory = mkdtempSync(join(tmpdir(), 'weft-cli-'));
  const path = join(directory, 'agent.sock');
  const actions: (() => Promise<unknown>)[] = [];
  const answer = async (request: Request): Promise<Response> => {
    const isWrite = request.method === 'POST' && !/\/(dry-run|wait)$/.test(request.url);
    if (isWrite) await actions.shift()?.();
    return await lab.answer(request);
  };
  const server = await serveHttp(answer, { kind: 'unix', path });
  t.teardown(async () => {
    await server.close();
    lab.stop();
    rmSync(directory, { recursive: true });
  });
  const run = (line: string, stack = '', more: WeftOptions = {}): Promise<WeftResult> =>
    weft(undefined, line.split(' '), {
      env: { WEFT_HOST: `unix://${path}` },
      files: { '/home/user/stack.yml': stack, '-': 'data' },
      ...more,
    });
  const must = async (line: string, stack?: string): Promise<void> => {
    const { code, stderr } = await run(line, stack);
    t.equal(code, 0, line, { stderr });
  };
  return {
    lab,
    nodeId: agent.id,
    agent,
    socket: path,
    run,
    must,
    beforeNextWrite: (action) => void actions.push(action),
  };
}
