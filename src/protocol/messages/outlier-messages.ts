import * as z from 'zod';
import { flag, lazyObject, port, text } from '../../core/schemas.ts';
import type { Routes } from '../route.ts';
import { EJECTION_REASONS } from './ejection.ts';

const suspectSchema = lazyObject(() => ({
  serviceId: text,
  taskId: text,
  port,
  reason: z.enum(EJECTION_REASONS),
  isStarting: flag,
}));

/** Queries to the node of a suspect backend. */
export const OUTLIER_QUERIES = {
  /** Reads the backend's sockets once. */
  look: {
    request: 'POST /outliers/look',
    body: suspectSchema,
    output: lazyObject(() => ({ isSuspect: flag })),
  },
  /** Watches the backend, and ejects it if the fault is confirmed. */
  check: {
    request: 'POST /outliers/check',
    body: suspectSchema,
    output: lazyObject(() => ({ fault: text.optional() })),
  },
} as const satisfies Routes;
