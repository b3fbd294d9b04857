import { parseExactJson } from '../../../core/int64.ts';
import { hasSecretImage, MASK, maskCommand, SECRET_IMAGE_LABEL } from '../../../core/masking.ts';
import type { Engine } from '../../../io/docker/engine.ts';
import { SYSTEM_CLOCK } from '../../../io/system.ts';
import { TASK_LABEL } from '../../../runtime/docker/swarm-tasks.ts';

const TASK_KEY = `"${TASK_LABEL}":`;
/** An event without any of these texts needs no mask. */
const MARKERS = [TASK_KEY, SECRET_IMAGE_LABEL, '"destination":'];
const LOOKUP_TIMEOUT_MS = 5_000;

/** Attributes of a container's event that the engine or weft sets. The others are a service's labels. */
const OWN_ATTRIBUTE =
  /^(name|oldName|image|exitCode|signal|execID|execDuration|height|width|weft\.(task|cluster)|com\.docker\.(swarm|stack)\..*)$/;

/** Docker's `EventMessage`. `status` and `from` repeat the action and the image. */
interface EngineEvent {
  Action: string;
  status?: string;
  from?: string;
  readonly Actor?: { readonly Attributes?: Record<string, string> };
}

/**
 * Masks what a line of `/events` quotes of a task's spec: labels, arguments, the targets of volumes
 * and a secret image. The engine has already applied the client's filters.
 */
export async function maskTaskEvent(
  engine: Pick<Engine, 'fetch'>,
  line: Uint8Array,
): Promise<Uint8Array> {
  const text = Buffer.from(line).toString();
  if (!MARKERS.some((marker) => text.includes(marker))) return line;
  const event = parseExactJson(text) as EngineEvent;
  const attributes = event.Actor?.Attributes ?? {};
  if (TASK_LABEL in attributes || hasSecretImage(attributes)) maskContainer(event, attributes);
  else if (event.Action === 'mount' && (await mayBeTask(engine, attributes.container ?? '')))
    attributes.destination = MASK;
  else return line;
  return Buffer.from(`${JSON.stringify(event)}\n`);
}

function maskContainer(event: EngineEvent, attributes: Record<string, string>): void {
  for (const name of Object.keys(attributes))
    if (!OWN_ATTRIBUTE.test(name)) attributes[name] = MASK;
  if (hasSecretImage(attributes)) {
    attributes.image = MASK;
    event.from &&= MASK;
  }
  event.Action = event.Action.replace(/(?<=^exec_\w+: ).+/s, (command) =>
    maskCommand(command.trim().split(' ')),
  );
  event.status &&= event.Action;
}

/**
 * Looks for a container's labels, which a volume's event lacks. An inspection would wait for the
 * container's start. Of a removed container, the engine still has the events after the mount.
 */
async function mayBeTask(engine: Pick<Engine, 'fetch'>, id: string): Promise<boolean> {
  const filter = (name: string) =>
    `filters=${encodeURIComponent(JSON.stringify({ [name]: [id] }))}`;
  const signal = AbortSignal.timeout(LOOKUP_TIMEOUT_MS);
  const find = async (target: string): Promise<string | undefined> => {
    const response = await engine.fetch({ method: 'GET', target, signal });
    const text = await response.text();
    return response.ok && text.includes(id) ? text : undefined;
  };
  try {
    const found =
      (await find(`/containers/json?all=1&${filter('id')}`)) ??
      (await find(
        `/events?since=1&until=${SYSTEM_CLOCK.epochMs() / 1_000}&${filter('container')}`,
      ));
    return found?.includes(TASK_KEY) ?? true;
  } catch {
    return true;
  }
}
