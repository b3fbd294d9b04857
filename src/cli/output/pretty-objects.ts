/**
 * Output of `inspect --pretty` for nodes, secrets and configs. Scripts search this text, so each
 * space and tab matches Docker's layout.
 */

import { parseBase64 } from '../../core/base64.ts';
import { sortedEntries } from '../../core/go-template/format.ts';
import { capitalize } from '../../core/phrases.ts';
import type { ContentKind } from '../../protocol/docker/docker-api.ts';
import type { Content, Node } from '../common/docker-types.ts';
import { binarySize, goTime } from './go-values.ts';

/** Lines of a `--pretty` text. A line that is false or undefined is left out. */
export type Lines = readonly (string | false | undefined | Lines)[];

export function joinLines(lines: Lines): string {
  return lines
    .map((line) => (typeof line === 'string' ? `${line}\n` : joinLines(line || [])))
    .join('');
}

/** Returns the line `label` + `value`. Omits the line if the value is absent, empty or 0. */
export function lineIfSet(label: string, value: string | number | undefined): string | undefined {
  return value ? `${label}${value}` : undefined;
}

/** Returns a heading and its lines. Omits the heading if there are no lines. */
export function section(heading: string, lines: Lines): Lines {
  return joinLines(lines) === '' ? [] : [heading, lines];
}

/** Returns one line for each entry of a map, sorted by name. An empty value has no separator. */
export function entryLines(
  map: Readonly<Record<string, string>> | undefined,
  indent: string,
  separator = '=',
): Lines {
  return sortedEntries(map ?? {}).map(
    ([name, value]) => `${indent}${name}${value ? `${separator}${value}` : ''}`,
  );
}

/** Formats a node as `docker node inspect --pretty` does. */
export function prettyNode(node: Node): string {
  const { Spec: spec, Status: status, ManagerStatus: manager, Description: host } = node;
  const { NanoCPUs = 0, MemoryBytes = 0 } = host?.Resources ?? {};
  const plugins = Map.groupBy(host?.Engine?.Plugins ?? [], ({ Type }) => Type ?? '');
  const pluginNames = [...plugins].map(([type, own]) => [
    `${type}:`,
    own.map(({ Name }) => Name).join(', '),
  ]);
  return joinLines([
    `ID:\t\t\t${node.ID}`,
    lineIfSet('Name:\t\t\t', spec?.Name),
    section('Labels:', entryLines(spec?.Labels, ' - ')),
    `Hostname:              \t${host?.Hostname ?? ''}`,
    `Joined at:             \t${time(node.CreatedAt)}`,
    'Status:',
    ` State:\t\t\t${capitalize(status?.State ?? '')}`,
    lineIfSet(' Message:              \t', capitalize(status?.Message ?? '')),
    ` Availability:         \t${capitalize(spec?.Availability ?? '')}`,
    lineIfSet(' Address:\t\t', status?.Addr),
    lineIfSet(' Local Address:\t\t', status?.LocalAddr),
    manager && [
      'Manager Status:',
      ` Address:\t\t${manager.Addr ?? ''}`,
      ` Raft Status:\t\t${capitalize(manager.Reachability ?? '')}`,
      ` Leader:\t\t${manager.Leader === true ? 'Yes' : 'No'}`,
    ],
    'Platform:',
    ` Operating System:\t${host?.Platform?.OS ?? ''}`,
    ` Architecture:\t\t${host?.Platform?.Architecture ?? ''}`,
    'Resources:',
    ` CPUs:\t\t\t${Math.trunc(NanoCPUs / 1e9)}`,
    ` Memory:\t\t${MemoryBytes === 0 ? '' : binarySize(MemoryBytes)}`,
    section('Plugins:', entryLines(Object.fromEntries(pluginNames), ' ', '\t\t')),
    `Engine Version:\t\t${host?.Engine?.EngineVersion ?? ''}`,
    section('Engine Labels:', entryLines(host?.Engine?.Labels, ' - ')),
    host?.TLSInfo?.CertIssuerPublicKey !== undefined && [
      'TLS Info:',
      ' TrustRoot:',
      host.TLSInfo.TrustRoot ?? '',
      ` Issuer Subject:\t${host.TLSInfo.CertIssuerSubject ?? ''}`,
      ` Issuer Public Key:\t${host.TLSInfo.CertIssuerPublicKey}`,
    ],
  ]);
}

/** Formats a secret or config as `docker secret|config inspect --pretty` does. */
export function prettyContent(kind: ContentKind, content: Content): string {
  const { Name = '', Labels, Driver, Data = '' } = content.Spec ?? {};
  const labels = section('Labels:', entryLines(Labels, ' - '));
  if (kind === 'secret') {
    return joinLines([
      `ID:              ${content.ID}`,
      `Name:              ${Name}`,
      labels,
      `Driver:            ${Driver?.Name ?? ''}`,
      `Created at:        ${time(content.CreatedAt)}`,
      `Updated at:        ${time(content.UpdatedAt)}`,
    ]);
  }
  return joinLines([
    `ID:\t\t\t${content.ID}`,
    `Name:\t\t\t${Name}`,
    labels,
    `Created at:            \t${time(content.CreatedAt)}`,
    `Updated at:            \t${time(content.UpdatedAt)}`,
    'Data:',
    new TextDecoder().decode(parseBase64(Data)),
  ]);
}

function time(timestamp = ''): string {
  return goTime(timestamp).toLowerCase();
}
