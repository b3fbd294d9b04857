// Installs Kubernetes and Helm from conda-forge, for `npm run build:chart` and
// `npm test -- --suite kubernetes`.
import { join } from 'node:path';
import { installFromCondaForge } from './conda-forge.ts';

const KUBERNETES_VERSION = '1.34.3';
const HELM_VERSION = '4.2.0';

/**
 * Installs the programs if they are missing.
 *
 * @returns the directory of the programs
 * @throws {Error} if micromamba is missing or fails
 */
export function installKubernetes(): string {
  const prefix = installFromCondaForge([
    `kubernetes-server=${KUBERNETES_VERSION}`,
    `kubernetes-client=${KUBERNETES_VERSION}`,
    `kubernetes-helm=${HELM_VERSION}`,
  ]);
  return join(prefix, 'bin');
}
