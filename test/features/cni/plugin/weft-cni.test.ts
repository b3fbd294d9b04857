// Tests the plugin's commands against a scripted agent. test/e2e/cni/cni-plugin.test.ts uses a real one.
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { dirname } from 'node:path';
import { json } from 'node:stream/consumers';
import { type Test, test } from 'tap';
import type { Environment } from '../../../../src/features/cni/calls/cni-call.ts';
import type { JsonObject } from '../../../../src/features/cni/calls/json-fields.ts';
import { type PluginOutcome, runPlugin } from '../../../../src/features/cni/plugin/weft-cni.ts';
import type { AttachRequest } from '../../../../src/protocol/messages/attachment-messages.ts';
import { annotated, attachmentOf, BRIDGE_RESULT, callWith, POD_ARGS } from '../calls/calls.ts';

/** Response to one request. "cut" closes the connection, and "attach" returns the attachment. */
type Step = 'cut' | 'attach' | readonly [status: number, body?: unknown];

const SILENT_SUCCESS = { exitCode: 0, output: undefined };

/** Agent that answers requests from a script, and repeats the script's last step. */
class ScriptedAgent {
  /** Route and interface of each request. */
  readonly requests: string[] = [];
  readonly warnings: string[] = [];
  readonly socket: string;
  readonly #t: Test;

  constructor(t: Test) {
    const folder = mkdtempSync(`${tmpdir()}/weft-cni-`);
    t.teardown(() => rmSync(folder, { recursive: true }));
    this.socket = `${folder}/weft.sock`;
    this.#t = t;
  }

  async listen(...script: Step[]): Promise<this> {
    const server = createServer(async (request, response) => {
      const body = (request.method === 'POST' ? await json(request) : {}) as AttachRequest;
      const step = script[this.requests.length] ?? script.at(-1) ?? 'cut';
      this.requests.push(`${request.url?.split('/').at(-1)} ${body.ifName ?? ''}`.trim());
      if (step === 'cut') return void request.socket.destroy();
      const [status, reply] = step === 'attach' ? [200, attachmentOf(body)] : step;
      response.writeHead(status).end(JSON.stringify(reply));
    });
    this.#t.teardown(() => void server.close());
    await once(server.listen(this.socket), 'listening');
    return this;
  }

  run(command: string, keys: JsonObject, variables: Environment = {}): Promise<PluginOutcome> {
    const { env, config } = callWith(
      { socket: this.socket, ...keys },
      { CNI_COMMAND: command, CNI_NETNS: dirname(this.socket), ...variables },
    );
    return runPlugin(
      env,
      () => JSON.stringify(config),
      ({ message }) => this.warnings.push(message),
    );
  }
}

test('VERSION repeats the version of the request, and lists the supported ones', async (t) => {
  const supportedVersions = ['0.3.0', '0.3.1', '0.4.0', '1.0.0', '1.1.0'];
  t.strictSame(
    await runPlugin({ CNI_COMMAND: 'VERSION' }, () => '{"cniVersion":"1.0.0"}', t.error),
    {
      exitCode: 0,
      output: { cniVersion: '1.0.0', supportedVersions },
    },
  );
});

test('ADD refuses bad input with a code and the field, and DEL accepts that input', async (t) => {
  const agent = new ScriptedAgent(t);
  const mapping = (port: JsonObject): JsonObject => ({ runtimeConfig: { portMappings: [port] } });
  const cases: [JsonObject, Environment, number, RegExp][] = [
    [{ cniVersion: '0.2.0' }, {}, 1, /cniVersion "0.2.0": expected 0.3.0 or .* 1.1.0 for ADD/],
    [{ sockets: '/a' }, {}, 2, /key "sockets" with the value "\/a": did you mean socket\?/],
    [{ capabilities: { portMapping: true } }, {}, 2, /did you mean portMappings\?/],
    [{ ipam: { type: 'host-local' } }, {}, 2, /ipam \{"type":"host-local"\}: .* weft allocates/],
    [{ dns: { servers: [] } }, {}, 2, /dns key "servers" .*: expected one of nameservers, /],
    [{}, { CNI_ARGS: 'weft.servce=a' }, 2, /argument "weft.servce" .* did you mean weft.service/],
    [annotated({ 'weft.\u009b': 'a' }), {}, 2, /annotation "weft.\\u009b"/],
    [{}, { CNI_CONTAINERID: '' }, 4, /without CNI_CONTAINERID/],
    [{}, { CNI_IFNAME: 'a/b' }, 4, /CNI_IFNAME "a\/b"/],
    [{}, { CNI_NETNS: 'c1' }, 4, /CNI_NETNS "c1": expected the absolute path/],
    [{}, { CNI_NETNS: `${agent.socket}.gone` }, 4, /CNI_NETNS .*: expected an existing namespace/],
    [{ name: '../x' }, {}, 7, /name "..\/x"/],
    [{ socket: 'weft.sock' }, {}, 7, /socket "weft.sock": expected an absolute path/],
    [{ timeoutSeconds: '5' }, {}, 7, /timeoutSeconds "5": expected a whole number from 1 to 600/],
    [{ network: null }, {}, 7, /without a network/],
    [{ prevResult: { ips: 1 } }, {}, 7, /prevResult.ips 1: expected a list/],
    [{}, { CNI_ARGS: 'weft.network=a,,b' }, 7, /weft.network "a,,b"/],
    [{}, { CNI_ARGS: 'weft.network=a,b,c,d,e,f,g,h' }, 7, /up to 8 names/],
    [{}, { CNI_ARGS: 'weft.port=80' }, 7, /weft.port "80": expected weft.service as well/],
    [mapping({ hostPort: 0, containerPort: 1 }), {}, 7, /portMappings\[0\].hostPort 0/],
    [mapping({ protocol: 'sctp' }), {}, 7, /protocol "sctp": expected tcp or udp/],
  ];
  for (const [keys, env, code, msg] of cases) {
    const config = { network: 'shop', ...keys };
    t.match(await agent.run('ADD', config, env), { exitCode: 1, output: { code, msg } }, `${msg}`);
    t.strictSame(await agent.run('DEL', config, env), SILENT_SUCCESS);
  }
  for (const input of ['{', '[]', `{"a":${'['.repeat(9_999)}${']'.repeat(9_999)}}`]) {
    t.match(await runPlugin({ CNI_COMMAND: 'ADD' }, () => input, t.error), { output: { code: 6 } });
    t.strictSame(
      await runPlugin(
        { CNI_COMMAND: 'DEL' },
        () => input,
        () => {},
      ),
      SILENT_SUCCESS,
    );
  }
  t.match(await agent.run('GET', {}), { output: { code: 4, msg: /CNI_COMMAND "GET"/ } });
  t.match(await agent.run('GC', { network: 'shop' }), { output: { code: 1, msg: /1.1.0 for GC/ } });
});

test('a pod that does not ask for weft passes without the agent, despite any mistake', async (t) => {
  const agent = await new ScriptedAgent(t).listen('cut');
  const prevResult = { ...BRIDGE_RESULT, cniVersion: '0.2.0', future: [1] };
  const annotations = annotated({ 'weft.network': '', 'example.org/a': 'b' });
  const config = { cniVersion: '0.2.0', netwrok: 'shop', prevResult, ...annotations };
  const env = { CNI_ARGS: `${POD_ARGS};broken` };
  t.strictSame(await agent.run('ADD', config, env), { exitCode: 0, output: prevResult });
  t.match(agent.warnings, [/did you mean network\?/]);
  for (const command of ['CHECK', 'DEL', 'STATUS']) {
    t.strictSame(await agent.run(command, config, env), SILENT_SUCCESS, command);
  }
  t.strictSame(agent.requests, []);
});

test('ADD repeats its request until a restarted agent serves it', async (t) => {
  const agent = await new ScriptedAgent(t).listen('cut', [503, { message: 'starting' }], 'attach');
  const outcome = await agent.run('ADD', { network: 'shop' });
  t.match(outcome, { exitCode: 0, output: { interfaces: [{ name: 'eth0' }] } });
  t.strictSame(agent.requests, ['attach eth0', 'attach eth0', 'attach eth0']);
});

test('a failed ADD detaches the networks that it has attached', async (t) => {
  const agent = await new ScriptedAgent(t).listen('attach', [409, { message: 'taken' }], [204]);
  t.strictSame(await agent.run('ADD', {}, { CNI_ARGS: 'weft.network=a,b,c' }), {
    exitCode: 1,
    output: { cniVersion: '1.0.0', code: 100, msg: 'taken' },
  });
  t.strictSame(agent.requests, ['attach eth0', 'attach weft0', 'detach eth0']);
});

test('DEL leaves the other attachments of the container', async (t) => {
  const base = { cniNetwork: 'net', containerId: 'c1', netnsPath: '/n', network: 'shop' };
  const attachments = [
    { ifName: 'net1' },
    { ifName: 'net1-weft0' },
    { ifName: 'net2' },
    { ifName: 'net1-weft1', cniNetwork: 'other' },
    { ifName: 'net1-weft2', containerId: 'c2' },
  ].map((fields) => attachmentOf({ ...base, ...fields }));
  const agent = await new ScriptedAgent(t).listen([200, attachments], [204]);
  await agent.run('DEL', { network: 'shop', sockets: 'a mistake' }, { CNI_IFNAME: 'net1' });
  t.strictSame(agent.requests, ['attachments?containerId=c1', 'detach net1-weft0', 'detach net1']);
});

test("STATUS and GC fail without an agent, except in a Kubernetes node's chain", async (t) => {
  const agent = new ScriptedAgent(t);
  const own = { cniVersion: '1.1.0', network: 'shop' };
  t.match(await agent.run('STATUS', own), { output: { code: 51, msg: /weft.sock: ENOENT$/ } });
  t.match(await agent.run('GC', own), { output: { code: 11 } });
  const capabilities = { 'io.kubernetes.cri.pod-annotations': true };
  for (const config of [{ cniVersion: '1.1.0' }, { ...own, capabilities }]) {
    t.strictSame(await agent.run('STATUS', config), SILENT_SUCCESS);
    t.strictSame(await agent.run('GC', config), SILENT_SUCCESS);
  }
});
