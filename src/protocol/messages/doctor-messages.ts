import * as z from 'zod';
import {
  component,
  flag,
  type Infer,
  integer,
  lazyObject,
  optional,
  text,
  texts,
} from '../../core/schemas.ts';
import type { ApiRoutes, Output, Routes } from '../route.ts';
import { examinationSchema } from './doctor-examination.ts';

export type DoctorFinding = Infer<typeof findingSchema>;
const findingSchema = lazyObject(() => ({
  severity: z.enum(['fault', 'warning']),
  code: text,
  nodes: texts.describe('Nodes at which the cause lies.'),
  text,
  command: text,
  runOn: texts.describe('Hosts on which to run the command.'),
}));

export type DoctorReport = Infer<typeof reportSchema>;
const reportSchema = component('DoctorReport', () => ({
  findings: z.array(findingSchema).describe('Findings, with the faults first.'),
  hosts: texts.describe('Examined hosts.'),
  missing: z
    .array(z.object({ name: text, reason: text }))
    .describe('Nodes that could not be examined. Other nodes have still tested the paths to them.'),
  manager: optional(
    z.object({ address: text, ports: texts }),
    'Manager that the parameter `manager` names, with the tested ports.',
  ),
  paths: optional(
    z.object({ tested: integer, total: integer, ports: texts }),
    'Tests between nodes. Each direction is a path. Absent outside a cluster.',
  ),
}));

export const DOCTOR_ROUTES = {
  Doctor: {
    request: 'GET /weft/doctor',
    summary: 'Test the hosts and the paths between them',
    description:
      'Runs `weft doctor`. Takes some seconds, and changes nothing. Outside a cluster, examines only this host.',
    query: lazyObject(() => ({
      node: optional(
        text.min(1, 'expected a name or an id'),
        'Name or ID of the only node whose host and paths to test.',
      ),
      manager: optional(
        text.min(1, 'expected HOST or HOST:PORT'),
        'Manager to connect to, as `HOST` or `HOST:PORT`. Only outside a cluster.',
      ),
      allPairs: optional(
        z.enum(['true', 'false'], 'expected true or false'),
        'Test every pair of nodes, even in a cluster of more than 33 nodes.',
      ),
    })),
    output: reportSchema,
    returns: 'Findings, and the extent of the tests.',
    errors: ['NotFound'],
  },
} as const satisfies ApiRoutes;

export type Echo = Output<typeof DOCTOR_QUERIES.echo>;

/** A caller names nodes only by ID, so it cannot direct probes outside the cluster. */
export const DOCTOR_QUERIES = {
  /** Answers after the packet threads have processed all packets that had arrived. */
  echo: {
    request: 'GET /doctor/echo',
    query: lazyObject(() => ({ series: z.coerce.number().int().default(0) })),
    output: lazyObject(() => ({
      epochMs: z.number(),
      /** True if the peer's data plane accepts packets of the caller. */
      knowsCaller: flag,
      /** Number of the caller's probes of the series that have arrived. */
      arrived: integer.min(0),
    })),
  },
  examine: {
    request: 'POST /doctor/examine',
    body: lazyObject(() => ({ peers: texts })),
    output: examinationSchema,
  },
  /** Has another node examined, which the caller cannot reach. */
  relay: {
    request: 'POST /doctor/relay',
    body: lazyObject(() => ({ peers: texts, node: text })),
    output: examinationSchema,
  },
} as const satisfies Routes;
