import { constants } from 'node:os';
import * as z from 'zod';
import type { Infer } from '../../core/schemas.ts';

export type ListedContainer = Infer<typeof listedContainerSchema>;
/** Fields of an inspected container that weft uses. */
export type EngineContainer = Infer<typeof containerSchema>;
/** A container's endpoint on a network, as the engine reports it (Docker `EndpointSettings`). */
export type EngineEndpoint = ListedContainer['endpoints'][number];
export type EngineNetwork = Infer<typeof networkSchema>;
/** Endpoint of a starting, running or stopping container in `docker network inspect`. */
export type NetworkEndpoint = EngineNetwork['endpoints'][number];
/** Version, labels and plugins of an engine (Docker `SystemInfo`). */
export type EngineInfo = Infer<typeof infoSchema>;
/** Container, network, image or volume event from the engine. */
export type EngineEvent = NonNullable<Infer<typeof eventSchema>>;

/** Numbers of the first and last real-time signal under glibc (signal(7)). */
const SIGNALS_REAL_TIME = { RTMIN: 34, RTMAX: 64 } as const;

// The engine sends null for empty lists and maps, and some versions omit fields.
const text = z
  .string()
  .nullish()
  .transform((value) => value ?? '');
const texts = z
  .array(z.string())
  .nullish()
  .transform((value) => value ?? []);
const map = z
  .record(z.string(), z.string())
  .nullish()
  .transform((value) => value ?? {});

const endpointSchema = z
  .record(
    z.string(),
    z
      .object({
        NetworkID: text,
        EndpointID: text,
        IPAddress: text,
        GlobalIPv6Address: text,
        MacAddress: text,
        Aliases: texts,
      })
      .nullish(),
  )
  .nullish()
  .transform((networks) =>
    Object.entries(networks ?? {}).flatMap(([networkName, one]) =>
      one == null
        ? []
        : [
            {
              networkName,
              /** Empty before the container's first start. */
              networkId: one.NetworkID,
              /** Empty while the container is not running. */
              endpointId: one.EndpointID,
              /** IPv4 address. This field, the IPv6 field and the MAC field are empty if absent. */
              address: one.IPAddress,
              address6: one.GlobalIPv6Address,
              mac: one.MacAddress,
              /** Docker adds the container's short ID, and omits all aliases from container lists. */
              aliases: one.Aliases,
            },
          ],
    ),
  );

/** Schema of one entry of `GET /containers/json`. */
export const listedContainerSchema = z
  .object({
    Id: z.string(),
    Names: texts,
    Labels: map,
    State: text,
    NetworkSettings: z.object({ Networks: endpointSchema }).nullish(),
  })
  .transform(({ Id, Names, Labels, State, NetworkSettings }) => ({
    id: Id,
    // A name with a second slash, such as `/web/db`, is an alias from a legacy `--link`.
    name: bare(Names.find((name) => name.lastIndexOf('/') === 0) ?? ''),
    labels: Labels,
    /** `created`, `running`, `paused`, `restarting`, `removing`, `exited` or `dead`. */
    state: State,
    endpoints: NetworkSettings?.Networks ?? [],
  }));

/** Schema of the response to `GET /containers/{id}/json`. */
export const containerSchema = z
  .object({
    Id: z.string(),
    Name: text,
    Image: text,
    State: z.object({
      Status: text,
      Running: z.boolean(),
      Paused: z.boolean(),
      Pid: z.number(),
      Health: z.object({ Status: text }).nullish(),
    }),
    Config: z.object({ Hostname: text, Labels: map, StopSignal: text }),
    HostConfig: z.object({ NetworkMode: text, Dns: texts }).nullish(),
    NetworkSettings: z.object({ SandboxKey: text, Networks: endpointSchema }),
  })
  .transform(({ Id, Name, Image, State, Config, HostConfig, NetworkSettings }) => ({
    id: Id,
    name: bare(Name),
    labels: Config.Labels,
    state: State.Status,
    endpoints: NetworkSettings.Networks,
    /** The engine has merged this image's labels into `labels`. */
    imageId: Image,
    hostname: Config.Hostname,
    isRunning: State.Running,
    isPaused: State.Paused,
    /** First process, in the engine's PID namespace. 0 if the container is not running. */
    pid: State.Pid,
    /** `starting`, `healthy` or `unhealthy`. Undefined without a health check. */
    health: healthOf(State.Health?.Status),
    /** `bridge`, `host`, `none`, `container:<id>`, or the first network's name or ID. */
    networkMode: HostConfig?.NetworkMode ?? '',
    /** Number of the signal that `docker stop` sends. */
    stopSignal: signalNumber(Config.StopSignal),
    /** Path of the network namespace, as the engine sees it. Empty unless the container runs. */
    sandboxKey: NetworkSettings.SandboxKey,
    /** Configured DNS servers. Empty if the container uses the engine's defaults. */
    dns: HostConfig?.Dns ?? [],
  }));

/** Schema of the labels in the response to `GET /images/{id}/json`. */
export const imageLabelsSchema = z
  .object({ Config: z.object({ Labels: map }).nullish() })
  .transform(({ Config }) => Config?.Labels ?? {});

/** Schema of the response to `GET /networks/{id}`, and of each entry of `GET /networks`. */
export const networkSchema = z
  .object({
    Id: z.string(),
    Name: text,
    Driver: text,
    Scope: text,
    Internal: z.boolean().nullish(),
    EnableIPv6: z.boolean().nullish(),
    Options: map,
    Labels: map,
    Containers: z.record(z.string(), z.object({ EndpointID: text, Name: text })).nullish(),
    IPAM: z
      .object({
        Driver: text,
        Options: map,
        Config: z.array(z.object({ Subnet: text })).nullish(),
      })
      .nullish(),
  })
  .transform((one) => ({
    id: one.Id,
    name: one.Name,
    driver: one.Driver,
    scope: one.Scope,
    internal: one.Internal ?? false,
    ipv6: one.EnableIPv6 ?? false,
    options: one.Options,
    labels: one.Labels,
    ipam: {
      driver: one.IPAM?.Driver ?? '',
      options: one.IPAM?.Options ?? {},
      subnets: (one.IPAM?.Config ?? []).map(({ Subnet }) => Subnet).filter((cidr) => cidr !== ''),
    },
    /** Docker returns endpoints when one network is inspected, but not in network lists. */
    endpoints: Object.entries(one.Containers ?? {}).map(([key, { EndpointID, Name }]) => ({
      id: EndpointID,
      // An endpoint without a container has the key `ep-<endpoint ID>` (moby `daemon/network.go`).
      containerId: key.startsWith('ep-') ? undefined : key,
      /** Name of the container. */
      name: Name,
    })),
  }));

/** Schema of one line of `GET /events`. Undefined for a type that weft does not follow. */
export const eventSchema = z
  .object({
    Type: z.string(),
    Action: z.string(),
    Actor: z.object({ ID: text, Attributes: map }),
  })
  .transform(({ Type, Action, Actor }) => {
    if (Type !== 'container' && Type !== 'network' && Type !== 'image' && Type !== 'volume')
      return undefined;
    return {
      type: Type,
      /** Action such as `start`, `die`, `rename`, `connect` or `health_status: healthy`. */
      action: Action,
      /** ID of the object that the event concerns. A `pull` has the image's name instead. */
      id: Actor.ID,
      /** Network events have `name` and `type`; `connect` and `disconnect` also have `container`. */
      attributes: Actor.Attributes,
    } as const;
  });

/** Schema of the response to `GET /info`. The engine sends labels as `name=value` strings. */
export const infoSchema = z
  .object({
    ID: text,
    ServerVersion: text,
    DockerRootDir: text,
    Labels: texts,
    Plugins: z
      .object({ Volume: texts, Network: texts, Log: texts, Authorization: texts })
      .nullish(),
    DiscoveredDevices: z.array(z.object({ ID: text })).nullish(),
    SecurityOptions: texts,
  })
  .transform(({ ID, DockerRootDir, Labels, DiscoveredDevices, Plugins, ...info }) => ({
    /** ID that the engine makes at its first start. From version 23 on, it lies beside the volumes. */
    id: ID,
    version: info.ServerVersion,
    /** The engine's `data-root`, in its own mount namespace. */
    ...(DockerRootDir ? { dataDirectory: DockerRootDir } : {}),
    /** Present if a plugin authorizes the engine's requests. */
    ...(Plugins?.Authorization.length ? { hasAuthorization: true as const } : {}),
    /** Present if the engine has `userns-remap`. */
    ...(hasOption(info.SecurityOptions, 'userns') ? { remapsUsers: true as const } : {}),
    /** Present if the engine has `selinux-enabled`, and the host has SELinux. */
    ...(hasOption(info.SecurityOptions, 'selinux') ? { hasSelinux: true as const } : {}),
    /** Names of the CDI devices that the engine has found. Engines before 28.2 list none. */
    ...(DiscoveredDevices ? { cdiDevices: DiscoveredDevices.map(({ ID }) => ID) } : {}),
    labels: Object.fromEntries(
      Labels.map((line) => {
        const at = line.indexOf('=');
        return at < 0 ? [line, ''] : [line.slice(0, at), line.slice(at + 1)];
      }),
    ),
    /** Built-in and installed network, volume and log plugins. */
    plugins: [
      ...(Plugins?.Log ?? []).map((name) => ({ type: 'Log', name })),
      ...(Plugins?.Network ?? []).map((name) => ({ type: 'Network', name })),
      ...(Plugins?.Volume ?? []).map((name) => ({ type: 'Volume', name })),
    ],
  }));

/** Searches security options such as `name=seccomp,profile=default`. */
function hasOption(options: readonly string[], name: string): boolean {
  return options.some((option) => option.split(',').includes(`name=${name}`));
}

function bare(name: string): string {
  return name.startsWith('/') ? name.slice(1) : name;
}

/** Converts `SIGQUIT`, `quit`, `3` or `RTMIN+3`. An empty or unknown name means SIGTERM. */
export function signalNumber(name: string): number {
  if (/^[0-9]+$/.test(name)) return Number(name);
  const bare = name.toUpperCase().replace(/^SIG/, '');
  const [, base, offset = '0'] = /^(RTMIN|RTMAX)(?:([+-][0-9]+))?$/.exec(bare) ?? [];
  if (base !== undefined) return SIGNALS_REAL_TIME[base as 'RTMIN' | 'RTMAX'] + Number(offset);
  const known: Readonly<Record<string, number>> = constants.signals;
  return known[`SIG${bare}`] ?? constants.signals.SIGTERM;
}

function healthOf(status: string | undefined): string | undefined {
  return status === undefined || status === '' || status === 'none' ? undefined : status;
}
