// Configs and the secret that the proxy's tasks mount.

import {
  type ContentContext,
  createContent,
  deleteContent,
} from '../../../manager/objects/contents.ts';
import { CONTENT_TABLES } from '../../../manager/spec/content-spec.ts';
import type { ContentRecord } from '../../../manager/state/records.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import type { ContainerSpec } from '../../../protocol/docker/container-spec.ts';
import type { ContentKind } from '../../../protocol/docker/docker-api.ts';
import type { ServiceSpec } from '../../../protocol/docker/service-spec.ts';
import { PROXY_FILES } from '../../../protocol/http-protocol.ts';
import { HTTP_PROXY_NAME } from '../../../protocol/options/http-routes.ts';
import { EMPTY_FILE, proxyConfig } from './config/proxy-config.ts';

const FILE_LABEL = 'com.weft.http-proxy';
const PATHS: readonly string[] = Object.values(PROXY_FILES);

/** Returns the files of a proxy's spec, with this version's in the place of earlier ones. */
export function claimFiles(
  draft: Draft,
  { Labels, TaskTemplate }: ServiceSpec,
  fallback: string,
  { random, nowMs }: ContentContext,
): Pick<ContainerSpec, 'Configs' | 'Secrets'> {
  const create = (kind: ContentKind, role: string, Data: string): ContentRecord => {
    const Name = `${HTTP_PROXY_NAME}-${role}-${nowMs.toString(36)}`;
    const request = { Name, Data, Labels: { [FILE_LABEL]: role } };
    return createContent(draft, kind, request, { random, nowMs });
  };
  // The configs of other versions and settings stay, for a rollback.
  const config = (role: string, text: string): ContentRecord => {
    const Data = btoa(text);
    const known = filesOf(draft, 'config').find(({ spec }) => spec.Data === Data);
    return known ?? create('config', role, Data);
  };
  const [main, empty] = [config('config', proxyConfig(Labels)), config('empty', EMPTY_FILE)];
  const secret = filesOf(draft, 'secret')[0] ?? create('secret', 'fallback', btoa(fallback));
  const file = (Name: string) => ({ Name, UID: '0', GID: '0', Mode: 0o444 });
  const mount = ({ id, spec }: ContentRecord, path: string) => ({
    ConfigID: id,
    ConfigName: spec.Name,
    File: file(path),
  });
  const { Configs = [], Secrets = [] } = TaskTemplate.ContainerSpec;
  return {
    Configs: [
      ...Configs.filter(({ File }) => !PATHS.includes(File?.Name ?? '')),
      mount(main, PROXY_FILES.config),
      mount(empty, PROXY_FILES.map),
      mount(empty, PROXY_FILES.certificates),
    ],
    Secrets: [
      ...Secrets.filter(({ File }) => !PATHS.includes(File?.Name ?? '')),
      { SecretID: secret.id, SecretName: secret.spec.Name, File: file(PROXY_FILES.fallback) },
    ],
  };
}

export function deleteFiles(draft: Draft): void {
  for (const kind of ['config', 'secret'] as const)
    for (const record of filesOf(draft, kind)) deleteContent(draft, kind, record);
}

/** Checks whether a proxy's configuration knows the options of routes. No earlier one has the secret. */
export function servesOptions({ TaskTemplate }: ServiceSpec): boolean {
  const { Secrets = [] } = TaskTemplate.ContainerSpec;
  return Secrets.some(({ File }) => File?.Name === PROXY_FILES.fallback);
}

function filesOf(draft: Draft, kind: ContentKind): ContentRecord[] {
  const all = [...draft.all(CONTENT_TABLES[kind])];
  return all.filter(({ spec }) => spec.Labels?.[FILE_LABEL] !== undefined);
}
