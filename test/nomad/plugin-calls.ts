import type { JsonObject } from '../../src/features/cni/calls/json-fields.ts';

/** Calls of a real Nomad. To renew, run `WEFT_RECORD=1 npm test -- --suite nomad` and Biome. */
export const RECORDED_CALLS: URL = new URL('./recorded-calls.json', import.meta.url);

/** One run of the plugin. */
export interface PluginCall {
  /** Variables whose names begin with `CNI_`. */
  readonly env: Readonly<Record<string, string>>;
  readonly stdin: JsonObject;
  readonly stdout: JsonObject | null;
  readonly status: number;
}

/** Content of {@link RECORDED_CALLS}: the life of one allocation for each group of the job. */
export interface Recording {
  readonly version: string;
  readonly web: readonly PluginCall[];
  readonly client: readonly PluginCall[];
}
