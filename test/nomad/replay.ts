import { readFileSync } from 'node:fs';
import type { Test } from 'tap';
import { type JsonObject, valueAt } from '../../src/features/cni/calls/json-fields.ts';
import {
  answer,
  curl,
  OUTSIDE_NAME,
  PLUGIN_PATH,
  type RuntimeCluster,
  type RuntimeNode,
} from '../support/lab/runtime-cluster.ts';
import { type PluginCall, RECORDED_CALLS, type Recording } from './plugin-calls.ts';

/** Shell script that starts a web server in a new namespace. Like Docker, it turns off IPv6 there. */
const CREATE = `mkdir -p "\${1%/*}"
touch "$1"
unshare --net="$1" sysctl -qw net.ipv6.conf.all.disable_ipv6=1
nsenter --net="$1" busybox httpd -h "$2"`;

/** Returns a result without the addresses of weft, which differ between clusters. */
function withoutAddresses(result: JsonObject | null): string {
  return JSON.stringify(result).replace(/"(?:(02:42:|fd)|10\.(?:0|79)\.)[\da-f.:]+/g, '"$1');
}

/** Runs the plugin as Nomad did. CHECK and DEL get the result of the replayed ADD. */
async function send({ system }: RuntimeNode, call: PluginCall, result: JsonObject | null) {
  const stdin = result === null ? call.stdin : { ...call.stdin, prevResult: result };
  const variables = Object.entries(call.env).map((pair) => pair.join('='));
  const pipe = ['sh', '-c', `printf %s "$1" | ${PLUGIN_PATH}`, 'sh', JSON.stringify(stdin)];
  const { stdout, stderr } = await system.exec(['env', ...variables, ...pipe]);
  return { output: JSON.parse(stdout || 'null') as JsonObject | null, stderr };
}

/**
 * Replays the recorded calls of Nomad on the second node, with a web server as each allocation.
 *
 * @param get - Requests a name from a container on another host, until the response matches.
 */
export async function replayNomad(
  t: Test,
  { lab, nodes: [, node], outside }: RuntimeCluster,
  get: (name: string, pattern: RegExp) => Promise<string>,
): Promise<void> {
  const { web, client } = JSON.parse(readFileSync(RECORDED_CALLS, 'utf8')) as Recording;
  for (const [group, calls] of Object.entries({ web, client })) {
    const { env, stdin } = calls[0]!;
    const { CNI_NETNS: netns = '', CNI_CONTAINERID: id = '' } = env;
    await node.system.exec(['sh', '-ec', CREATE, 'sh', netns, `${lab.folder}/www`]);
    let result: JsonObject | null = null;
    for (const call of calls) {
      const { output, stderr } = await send(node, call, result);
      const what = `${call.env.CNI_COMMAND} of the group ${group}`;
      t.same([withoutAddresses(output), stderr], [withoutAddresses(call.stdout), ''], what);
      if (call.env.CNI_COMMAND !== 'ADD') continue;
      result = output;
      for (const name of [`${group}-${id.slice(0, 8)}`, `${group}.shop.default`]) {
        t.equal(await get(name, /^outside/), OUTSIDE_NAME, `answers to ${name}`);
      }
      if (group !== 'web') continue;
      for (const host of ['127.0.0.1', '[::1]']) {
        const local = ['nsenter', `--net=${netns}`, 'busybox', 'wget', '-qO-', `http://${host}/`];
        t.equal((await node.system.exec(local)).stdout, OUTSIDE_NAME, `reaches itself at ${host}`);
      }
      t.equal(await get('web', /^outside/), OUTSIDE_NAME, 'joins the service of its CNI arguments');
      const [mapping] = valueAt(stdin, 'runtimeConfig', 'portMappings') as { HostPort: number }[];
      const request = () => curl(lab, outside, `http://${node.host.address}:${mapping?.HostPort}/`);
      t.equal(await answer(request, /^outside/), OUTSIDE_NAME, 'answers on its mapped port');
    }
  }
}
