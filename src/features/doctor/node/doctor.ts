import { LocalApiError } from '../../../node/common/local-api-error.ts';
import type { NodeOptions } from '../../../node/node-options.ts';
import type { Examination } from '../../../protocol/messages/doctor-examination.ts';
import {
  DOCTOR_QUERIES,
  type DoctorReport,
  type Echo,
} from '../../../protocol/messages/doctor-messages.ts';
import type { DoctorDeps } from './doctor-deps.ts';
import type { SurveyRequest } from './survey.ts';

/** Maximum number of concurrent examinations of this node. */
const EXAMINATIONS_MAX = 8;

/** This node's part of `weft doctor`. Loads the tests on first use. */
export class Doctor {
  readonly #deps: DoctorDeps;
  readonly #options: NodeOptions;
  #examinations = 0;

  constructor(deps: DoctorDeps, options: NodeOptions) {
    this.#deps = deps;
    this.#options = options;
    const { queries } = deps.node;
    queries.serve(DOCTOR_QUERIES, {
      echo: ({ query }, { env }) => this.#echo(env.caller.nodeId, query.series),
      examine: ({ body, signal }) => this.#examine(new Set(body.peers), signal),
      relay: async ({ body: { node, peers }, signal }) => {
        const { askForExamination } = await import('./survey.ts');
        return await askForExamination(queries, node, peers, signal).catch((error: Error) => {
          throw new LocalApiError(503, error.message);
        });
      },
    });
  }

  /** Examines the cluster. Throws a `LocalApiError` if the request names an unknown node. */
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
