import { Hono } from 'hono';
import type { Feature } from '../../node/feature.ts';
import { DIAGNOSTICS } from '../diagnostics/diagnostics-feature.ts';
import { Doctor } from './doctor.ts';
import { doctorApi } from './doctor-api.ts';

export const DOCTOR: Feature<Doctor> = {
  name: 'doctor',
  create(node, { clock }) {
    const diagnostics = node.features.use(DIAGNOSTICS);
    return { api: new Doctor({ ...node.deps, clock, node, diagnostics }, node.options) };
  },
  routes: (doctor, { reconciler, options, whyOutside }) =>
    new Hono().route(
      '/weft',
      doctorApi({ doctor: () => doctor() ?? { reconciler, options, obstacle: whyOutside() } }),
    ),
};
