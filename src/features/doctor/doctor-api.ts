import { Hono } from 'hono';
import { LocalApiError } from '../../node/common/local-api-error.ts';
import { readQuery } from '../../protocol/http/route-server.ts';
import { DOCTOR_ROUTES } from '../../protocol/messages/doctor-messages.ts';
import type { Doctor } from './doctor.ts';
import type { LoneHost } from './lone-host.ts';

export interface DoctorHost {
  /** Returns the node's doctor, or the facts of a host outside a cluster. */
  readonly doctor: () => Pick<Doctor, 'run'> | LoneHost;
}

/** Creates the route `GET /doctor`, which runs `weft doctor`. */
export function doctorApi(host: DoctorHost): Hono {
  return new Hono().get('/doctor', async (context) => {
    const { node, allPairs, manager } = readQuery(context.req.query(), DOCTOR_ROUTES.Doctor.query);
    const doctor = host.doctor();
    if ('run' in doctor) {
      if (manager !== undefined) {
        const reason = 'this host is in a cluster, so the doctor already tests all managers';
        throw new LocalApiError(
          400,
          `Cannot test the manager ${JSON.stringify(manager)}: ${reason}`,
        );
      }
      const { signal } = context.req.raw;
      return context.json(await doctor.run({ node, allPairs: allPairs === 'true', signal }));
    }
    const { checkLoneHost } = await import('./lone-host.ts');
    return context.json(await checkLoneHost(doctor, { node, manager }));
  });
}
