import { Hono } from 'hono';
import { z } from 'zod';
import { LocalApiError } from '../../node/common/local-api-error.ts';
import { readQuery } from '../../node/common/read-query.ts';
import type { NodeOptions } from '../../node/node-options.ts';
import type { QueryRoutes } from '../../node/queries/node-queries.ts';
import type { DoctorReport } from '../../protocol/doctor-report.ts';
import { parseBody } from '../../protocol/http/request-body.ts';
import type { DoctorDeps } from './doctor-deps.ts';
import type { Echo, Examination } from './doctor-facts.ts';
import type { SurveyRequest } from './survey.ts';

/** Maximum number of concurrent examinations of this node. */
const EXAMINATIONS_MAX = 8;

const echoQuery = z.object({ series: z.coerce.number().int().default(0) });
const examineBody = z.object({ peers: z.array(z.string()) });
const relayBody = examineBody.extend({ node: z.string() });

/**
 * This node's part of `weft doctor`. Loads the tests on first use, and answers these queries:
 *
 * - `GET /doctor/echo` returns an {@link Echo}
 * - `POST /doctor/examine` examines this host and its paths to some nodes
 * - `POST /doctor/relay` has another node examined, which the caller cannot reach
 *
 * A caller names nodes only by ID, so it cannot direct probes outside the cluster.
 */
export class Doctor {
  readonly #deps: DoctorDeps;
  readonly #options: NodeOptions;
  #examinations = 0;

  constructor(deps: DoctorDeps, options: NodeOptions) {
    this.#deps = deps;
    this.#options = options;
    const routes: QueryRoutes = new Hono();
    routes.get('/echo', async ({ req, env }) => {
      const { series } = readQuery(req.query(), echoQuery);
      return Response.json(await this.#echo(env.caller.nodeId, series));
    });
    routes.post('/examine', async ({ req }) => {
      const { peers } = parseBody(examineBody, await req.text());
      return Response.json(await this.#examine(new Set(peers), req.raw.signal));
    });
    routes.post('/relay', async ({ req }) => {
      const { node, peers } = parseBody(relayBody, await req.text());
      const { askForExamination } = await import('./survey.ts');
      const examination = askForExamination(deps.node.queries, node, peers, req.raw.signal);
      return Response.json(
        await examination.catch((error: Error) => {
          throw new LocalApiError(503, error.message);
        }),
      );
    });
    deps.node.queries.serve('/doctor', routes);
  }

  /**
   * Examines the cluster.
   *
   * @throws {LocalApiError} if the request names an unknown node
   */
  async run(request: SurveyRequest): Promise<DoctorReport> {
    const [{ survey }, { diagnose }] = await Promise.all([
      import('./survey.ts'),
      import('./diagnosis.ts'),
    ]);
    return diagnose(await survey(this.#deps, request));
  }

  async #echo(caller: string, series: number): Promise<Echo> {
    const { node, clock } = this.#deps;
    await node.dataPlane.status(); // Each packet thread gets a turn to read its socket.
    const vtep = node.paths.vtepOf(caller);
    return {
      epochMs: clock.epochMs(),
      knowsCaller: vtep !== undefined,
      arrived: vtep === undefined ? 0 : node.paths.tests.arrived(vtep.address, series),
    };
  }

  async #examine(peers: ReadonlySet<string>, signal: AbortSignal): Promise<Examination> {
    if (this.#examinations >= EXAMINATIONS_MAX) {
      throw new LocalApiError(503, `it already runs ${EXAMINATIONS_MAX} examinations`);
    }
    this.#examinations += 1;
    try {
      const { examine } = await import('./examination.ts');
      return await examine(this.#deps, this.#options, peers, signal);
    } finally {
      this.#examinations -= 1;
    }
  }
}
