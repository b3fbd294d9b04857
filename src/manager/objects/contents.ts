import type { Random } from '../../core/capabilities.ts';
import type { ContentKind, ContentSpec } from '../../protocol/docker/docker-api.ts';
import { invalid, ManagerError } from '../../protocol/http/manager-error.ts';
import {
  CONTENT_TABLES,
  type ContentRequest,
  isTemplate,
  readContentSpec,
  readData,
} from '../spec/content-spec.ts';
import { newId } from '../state/ids.ts';
import type { ManagerContext } from '../state/manager-context.ts';
import { nameKey } from '../state/record-keys.ts';
import type { ContentRecord, SecretRecord, ServiceRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { hasCanary } from './canary-updates.ts';
import { requireManagerFeature } from './node-features.ts';

export interface ContentContext {
  readonly random: Random;
  /** Current time, in milliseconds since the Unix epoch. */
  readonly nowMs: number;
  /** Present for a secret, which the parts admit. */
  readonly secrets?: Pick<ManagerContext, 'rules' | 'certificates'>;
}

/** @throws {ManagerError} INVALID, NAME_CONFLICT, or PRECONDITION if a manager cannot render it */
export function createContent(
  draft: Draft,
  kind: ContentKind,
  request: ContentRequest,
  { random, nowMs, secrets }: ContentContext,
): ContentRecord {
  const spec = readContentSpec(kind, request);
  if (isTemplate(spec)) requireManagerFeature(draft, 'templates', 'use this template');
  const name = spec.Name;
  const table = CONTENT_TABLES[kind];
  if (draft.get(nameKey(table, name)) !== undefined) {
    throw new ManagerError({ code: 'NAME_CONFLICT', kind, name }, `${kind} ${name} already exists`);
  }
  const own = secrets && admitSecret(draft, spec, secrets);
  const record = { id: newId(random), createdAtMs: nowMs, updatedAtMs: nowMs, spec, ...own };
  draft.put(nameKey(table, name), record.id);
  draft.save(table, record);
  return record;
}

/**
 * Updates the labels. As in Docker, the request's template driver has no effect.
 *
 * @throws {ManagerError} INVALID for another name or other data, which tasks may already use
 */
export function updateContent(
  draft: Draft,
  kind: ContentKind,
  content: ContentRecord,
  change: { readonly request: ContentRequest } & Omit<ContentContext, 'random'>,
): ContentRecord {
  const { Name, Labels = {}, Data } = change.request;
  const data = readData(Data);
  if (Name !== content.spec.Name || (data !== undefined && data !== content.spec.Data)) {
    throw invalid(
      'only updates to Labels are allowed',
      Name === content.spec.Name ? 'Data' : 'Name',
    );
  }
  const spec = { ...content.spec, Labels };
  const { certificate: _, ...record } = content;
  const own = change.secrets && admitSecret(draft, spec, change.secrets, content);
  const updated = { ...record, spec, updatedAtMs: change.nowMs, ...own };
  draft.save(CONTENT_TABLES[kind], updated);
  return updated;
}

function admitSecret(
  draft: Draft,
  spec: ContentSpec,
  { rules, certificates }: NonNullable<ContentContext['secrets']>,
  before?: SecretRecord,
): Pick<SecretRecord, 'certificate'> {
  const fields: Pick<SecretRecord, 'certificate'> = {};
  for (const part of rules)
    Object.assign(fields, part.admitSecret?.(draft, spec, certificates, before));
  return fields;
}

/** @throws {ManagerError} INVALID while services use the secret or config */
export function deleteContent(draft: Draft, kind: ContentKind, content: ContentRecord): void {
  const users = [...draft.all('services')]
    .filter((service) => usesContent(service, kind, content.id))
    .map((service) => service.spec.Name ?? '')
    .sort();
  if (users.length > 0) {
    const services = users.length === 1 ? 'service' : 'services';
    throw invalid(
      `${kind} '${content.spec.Name}' is in use by the following ${services}: ${users.join(', ')}`,
    );
  }
  const table = CONTENT_TABLES[kind];
  draft.delete(nameKey(table, content.spec.Name));
  draft.drop(table, content.id);
}

/** Deletes the certificates that outlive secrets of this name. Returns false if there is none. */
export function dropKeptCertificates(draft: Draft, secret: string): boolean {
  const kept = [...draft.all('kept-certificates')].filter((one) => one.secret === secret);
  for (const { id } of kept) draft.drop('kept-certificates', id);
  return kept.length > 0;
}

function usesContent(service: ServiceRecord, kind: ContentKind, id: string): boolean {
  // During a canary, the previous spec still starts tasks.
  return (hasCanary(service) ? [service, service.previous] : [service]).some(({ spec }) => {
    const { Secrets = [], Configs = [] } = spec.TaskTemplate.ContainerSpec;
    if (kind === 'secret') return Secrets.some(({ SecretID }) => SecretID === id);
    return Configs.some(({ ConfigID }) => ConfigID === id);
  });
}
