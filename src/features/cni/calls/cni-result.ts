import type { Attachment } from '../../../protocol/messages/attachment-messages.ts';
import { isAtLeast, responseVersion } from './cni-call.ts';
import { CniError } from './cni-error.ts';
import { type JsonObject, readList, readObject, readString } from './json-fields.ts';
import type { CniDns } from './plugin-config.ts';

/** Result of an ADD. Entries of other plugins keep all their fields. */
export interface CniResult {
  readonly interfaces: readonly JsonObject[];
  readonly ips: readonly JsonObject[];
  readonly routes: readonly JsonObject[];
  readonly dns: JsonObject & Pick<CniDns, 'search'>;
}

/** Returns the previous plugin's result unchanged. */
export function passThrough(config: JsonObject): JsonObject {
  return { cniVersion: responseVersion(config), ...readObject('prevResult', config.prevResult) };
}

/** Reads `prevResult`, which is empty for the first plugin. Throws if it is malformed. */
export function readPreviousResult(config: JsonObject): CniResult {
  const result = readObject('prevResult', config.prevResult);
  const dns = readObject('prevResult.dns', result.dns);
  const search = readList('prevResult.dns.search', dns.search, readString);
  return {
    ...result,
    interfaces: readList('prevResult.interfaces', result.interfaces, readObject),
    ips: readList('prevResult.ips', result.ips, readObject),
    routes: readList('prevResult.routes', result.routes, readObject),
    dns: search.length === 0 ? dns : { ...dns, search },
  };
}

/**
 * Appends attachments to the previous result, in the format of `cniVersion`.
 *
 * @param dns - Settings of the configuration, which replace all others.
 */
export function extendResult(
  previous: CniResult,
  attachments: readonly Attachment[],
  cniVersion: string,
  dns: CniDns,
): JsonObject {
  const hasDetails = isAtLeast(cniVersion, '1.1.0');
  const hasFamily = !isAtLeast(cniVersion, '1.0.0');
  const interfaces = attachments.map(({ ifName, mac, mtu, netnsPath }) => ({
    name: ifName,
    mac,
    ...(hasDetails ? { mtu } : {}),
    sandbox: netnsPath,
  }));
  // The CHECK of the plugins `bridge` and `ptp` expects every address of the result on their own
  // interface. The result therefore never mixes addresses of two plugins.
  const addressed = previous.ips.length === 0 ? attachments : [];
  const ips = addressed.flatMap(({ addresses }, index) =>
    addresses.map(({ address, gateway }) => ({
      ...(hasFamily ? { version: address.includes(':') ? '6' : '4' } : {}),
      interface: previous.interfaces.length + index,
      address,
      gateway,
    })),
  );
  const routes = addressed
    .flatMap((attachment) => attachment.routes)
    .map(({ destination, gateway, metric }) => ({
      dst: destination,
      gw: gateway,
      ...(hasDetails ? { priority: metric } : {}),
    }));
  return {
    ...previous,
    cniVersion,
    interfaces: [...previous.interfaces, ...interfaces],
    ips: [...previous.ips, ...ips],
    routes: [...previous.routes, ...routes],
    dns: { ...mergeDns(previous.dns, attachments), ...dns },
  };
}

/**
 * Replaces the previous name servers, because a resolver accepts any server's "no such name". The
 * agent forwards the names that weft does not know.
 */
function mergeDns(previous: CniResult['dns'], attachments: readonly Attachment[]): JsonObject {
  const settings = attachments.flatMap(({ dns }) => dns ?? []);
  const [first] = settings;
  if (first === undefined) return previous;
  return {
    ...previous,
    nameservers: first.nameservers,
    search: [...new Set([...settings.flatMap(({ search }) => search), ...(previous.search ?? [])])],
    ...(first.options.length > 0 ? { options: first.options } : {}),
  };
}

/** @throws {CniError} if the interface lacks an address that the runtime recorded for it */
export function checkAgainstResult(result: CniResult, { ifName, addresses }: Attachment): void {
  const index = result.interfaces.findIndex(({ name, sandbox }) => name === ifName && sandbox);
  const actual = addresses.map(({ address }) => address);
  for (const ip of result.ips) {
    if (ip.interface !== index || actual.some((address) => address === ip.address)) continue;
    throw new CniError(
      `Cannot confirm the interface ${ifName}: it has ${actual.join(' and ')}, ` +
        `expected ${JSON.stringify(ip.address)}`,
      { code: 'checkFailed' },
    );
  }
}
