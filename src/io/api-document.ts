import { readFile } from 'node:fs/promises';
import type { Json } from '../core/store.ts';
import { findApiFile } from './api-file.ts';

/**
 * Builds the OpenAPI document: moby's swarm endpoints, patched with weft's additions and
 * restrictions. Reads the files on every call, so that an idle agent does not hold them.
 */
export async function readApiDocument(): Promise<Json> {
  const [engine, additions] = await Promise.all([
    readJson('docker-engine.json'),
    readJson('weft.json'),
  ]);
  return mergePatch(engine, additions);
}

async function readJson(name: string): Promise<Json> {
  return JSON.parse(await readFile(await findApiFile(name), 'utf8'));
}

/** Applies a JSON merge patch (RFC 7396): objects merge, and null removes a field. */
export function mergePatch(target: Json | undefined, patch: Json): Json {
  if (!isObject(patch)) return patch;
  const merged = new Map(Object.entries(isObject(target) ? target : {}));
  for (const [key, value] of Object.entries(patch)) {
    if (value === null || value === undefined) merged.delete(key);
    else merged.set(key, mergePatch(merged.get(key), value));
  }
  return Object.fromEntries(merged);
}

function isObject(value: Json | undefined): value is { readonly [key: string]: Json | undefined } {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}
