// Fuzz target for the input of the CNI plugin.

import { escapeControls } from '../../../src/core/control-characters.ts';
import {
  concernsWeft,
  planAttachments,
  validInterfaces,
} from '../../../src/features/cni/calls/attachment-plan.ts';
import {
  type CniCall,
  decodeConfig,
  readVersion,
} from '../../../src/features/cni/calls/cni-call.ts';
import { CniError } from '../../../src/features/cni/calls/cni-error.ts';
import {
  checkAgainstResult,
  extendResult,
  readPreviousResult,
} from '../../../src/features/cni/calls/cni-result.ts';
import { readPluginConfig } from '../../../src/features/cni/calls/plugin-config.ts';
import {
  annotated,
  attachmentOf,
  BRIDGE_RESULT,
  callWith,
  POD_ARGS,
} from '../../features/cni/calls/calls.ts';
import { bytesOf, type FuzzTarget, type Outcome, require, textOf } from '../target.ts';

const SEEDS: readonly CniCall[] = [
  callWith(
    { prevResult: BRIDGE_RESULT, ...annotated({ 'weft.network': 'a,b', 'weft.service': 'web' }) },
    { CNI_ARGS: POD_ARGS },
  ),
  callWith(
    {
      network: 'a',
      dns: { domain: 'a', search: ['a'] },
      args: { cni: { labels: [{ key: 'weft.alias', value: 'a' }] } },
      runtimeConfig: { aliases: { net: ['a'] }, portMappings: [{ HostPort: 1, ContainerPort: 2 }] },
    },
    { CNI_ARGS: 'NOMAD_GROUP_NAME=a;NOMAD_ALLOC_ID=1;IP=10.0.0.2/24' },
  ),
  callWith({ network: 'a', 'cni.dev/valid-attachments': [{ containerID: 'a', ifname: 'eth0' }] }),
];

/** Target whose input has `CNI_ARGS` in its first line, followed by the configuration. */
export const cniCalls: FuzzTarget = {
  name: 'cni-calls',
  isCopied: true,
  bytesMax: 1_024,
  dictionary: ['weft.', 'null', '[]', '{}', '""', ';', '=', ',', '"__proto__"'].map(bytesOf),
  seeds: () =>
    SEEDS.map(({ env, config }) => bytesOf(`${env.CNI_ARGS ?? ''}\n${JSON.stringify(config)}`)),
  run(input) {
    const [CNI_ARGS, ...lines] = textOf(input).split('\n');
    try {
      return runCall({
        env: callWith({}, { CNI_ARGS }).env,
        config: decodeConfig(lines.join('\n')),
      });
    } catch (error) {
      if (!(error instanceof CniError)) throw error;
      require(escapeControls(error.message) ===
        error.message, 'a message has no control character');
      return { kind: error.detail.code, detail: error.message };
    }
  },
};

function runCall(call: CniCall): Outcome {
  try {
    if (!concernsWeft(call)) return { kind: 'ignored', detail: '' };
  } catch (cause) {
    throw new Error('no input breaks a container that does not ask for weft', { cause });
  }
  const version = readVersion(call.config, 'ADD');
  const config = readPluginConfig(call.config);
  const attachments = planAttachments(call, config).map(attachmentOf);
  const names = new Set(attachments.map(({ ifName }) => ifName));
  require(names.size === attachments.length, 'each network has its own interface');
  const result = extendResult(readPreviousResult(call.config), attachments, version, config.dns);
  const recorded = readPreviousResult({ prevResult: result });
  for (const attachment of attachments) checkAgainstResult(recorded, attachment);
  return {
    kind: `${names.size} networks`,
    detail: JSON.stringify([result, validInterfaces(call)]),
  };
}
