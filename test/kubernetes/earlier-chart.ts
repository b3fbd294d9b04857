import { execFileSync } from 'node:child_process';
import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { commitOf } from '../../scripts/release-commits.ts';
import { CHART } from '../../scripts/render-chart.ts';
import type { Lab } from '../support/lab/lab.ts';
import { buildPackage } from './chart-release.ts';
import type { KubernetesCluster } from './kubernetes-cluster.ts';
import { STEP_MS } from './kubernetes-node.ts';

export const RELEASE = '0.3.0';
const COMMIT = commitOf(RELEASE);
const RELEASE_IMAGE = `/var/cache/weft-tests/image-${COMMIT}`;

/**
 * Unpacks {@link RELEASE} from the history, and gives the nodes its image, which is built once. Its
 * tag differs from that of the current image, so each chart selects its own program.
 *
 * @returns the path of the release's chart
 */
export async function earlierChart(lab: Lab, cluster: KubernetesCluster): Promise<string> {
  const checkout = join(lab.folder, RELEASE);
  execFileSync('git', ['clone', '--quiet', '--shared', '--no-checkout', '.', checkout]);
  execFileSync('git', ['-C', checkout, 'checkout', '--quiet', COMMIT]);
  const files = existsSync(RELEASE_IMAGE) ? readdirSync(RELEASE_IMAGE) : [];
  const built = files.find((name) => name.endsWith('.oci.tar'));
  if (built === undefined) execFileSync('npm', ['ci', '--silent'], { cwd: checkout });
  const image = built ? join(RELEASE_IMAGE, built) : buildPackage('oci', RELEASE_IMAGE, checkout);
  for (const node of cluster.nodes) {
    await node.exec(['ctr', '--namespace=k8s.io', 'images', 'import', image], STEP_MS);
  }
  return join(checkout, CHART);
}
