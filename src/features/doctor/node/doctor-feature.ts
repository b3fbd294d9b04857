import { LocalApiError } from '../../../node/common/local-api-error.ts';
import { localRoutes } from '../../../node/common/local-routes.ts';
import type { Feature } from '../../../node/feature.ts';
import { DOCTOR_ROUTES } from '../../../protocol/messages/doctor-messages.ts';
import { DIAGNOSTICS } from '../../diagnostics/node/diagnostics-feature.ts';
import { Doctor } from './doctor.ts';

export const DOCTOR: Feature<Doctor> = {
  name: 'doctor',
  create(node, { clock }) {
    const diagnostics = node.features.use(DIAGNOSTICS);
    return { api: new Doctor({ ...node.deps, clock, node, diagnostics }, node.options) };
  },
  routes: (current, { reconciler, options, whyOutside }) =>
    localRoutes(DOCTOR_ROUTES, {
      Doctor: async ({ query: { node, allPairs, manager }, signal }) => {
        const doctor = current();
        if (doctor === undefined) {
          const host = { reconciler, options, obstacle: whyOutside() };
          const { checkLoneHost } = await import('./lone-host.ts');
          return await checkLoneHost(host, { node, manager });
        }
        if (manager === undefined)
          return await doctor.run({ node, allPairs: allPairs === 'true', signal });
        const reason = 'this host is in a cluster, so the doctor already tests all managers';
        throw new LocalApiError(
          400,
          `Cannot test the manager ${JSON.stringify(manager)}: ${reason}`,
        );
      },
    }),
};
