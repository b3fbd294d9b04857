// Installs Kubernetes and Helm from conda-forge, for `npm run build:chart` and
// `npm run test:kubernetes`.
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';

const KUBERNETES_VERSION = '1.34.3';
const HELM_VERSION = '4.2.0';
const PREFIX = `/var/cache/weft-tests/kubernetes-${KUBERNETES_VERSION}`;

/**
 * Installs the programs if they are missing.
 *
 * @returns the directory of the programs
 * @throws {Error} if micromamba is missing or fails
 */
export function installKubernetes(): string {
  const bin = join(PREFIX, 'bin');
  if (['helm', 'kubectl', 'kubelet'].every((name) => existsSync(join(bin, name)))) return bin;
  const packages = [
    `kubernetes-server=${KUBERNETES_VERSION}`,
    `kubernetes-client=${KUBERNETES_VERSION}`,
    `kubernetes-helm=${HELM_VERSION}`,
  ];
  const args = ['create', '--yes', '--quiet', '--prefix', PREFIX, '--override-channels'];
  const { status, error } = spawnSync('micromamba', [...args, '-c', 'conda-forge', ...packages], {
    stdio: 'inherit',
  });
  if (status === 0) return bin;
  const reason = error === undefined ? 'micromamba failed' : 'expected micromamba on the PATH';
  throw new Error(`Cannot install Kubernetes and Helm in ${PREFIX}: ${reason}`, { cause: error });
}
