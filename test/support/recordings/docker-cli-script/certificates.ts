import type { Chapter } from '../../docker/docker-cli.ts';
import { step } from './step.ts';

const TLS = "node ls --format '{{.Hostname}} {{.TLSStatus}}'";
const ROTATION = "info --format '{{.Swarm.Cluster.RootRotationInProgress}}'";

/** Chapter on join tokens, certificates, CA rotation and autolock. */
export const CERTIFICATES: Chapter = {
  name: 'certificates',
  steps: [
    step('swarm join-token --rotate worker'),
    step('swarm join-token --rotate -q manager'),
    step('swarm update --cert-expiry 30m'),
    step('swarm update --cert-expiry 24h'),
    step("info --format '{{.Swarm.Cluster.Spec.CAConfig.NodeCertExpiry}}'"),
    step('swarm ca'),
    step('swarm ca --detach'),
    step('swarm ca --rotate --detach --cert-expiry 48h'),
    step(ROTATION, { until: /false/ }),
    step("info --format '{{.Swarm.Cluster.Spec.CAConfig.NodeCertExpiry}}'"),
    step('swarm ca --rotate -q'),
    step('swarm ca --rotate'),
    step(TLS, { until: /(Ready[\s\S]*){3}/ }),
    step('swarm ca --rotate --ca-cert /dev/null --ca-key /dev/null --detach'),
    step('swarm unlock-key --rotate'),
    step('swarm update --autolock'),
    step('swarm unlock-key'),
    step('swarm unlock-key --rotate'),
    step('swarm unlock-key --rotate -q'),
    step("info --format '{{.Swarm.Cluster.Spec.EncryptionConfig.AutoLockManagers}}'"),
    step('swarm unlock', { input: 'SWMKEY-1-no\n' }),
    step('swarm update --autolock=false'),
    step('swarm unlock-key'),
    step('swarm join-token -q worker', { keep: { worker: /(\S+)/ } }),
  ],
};
