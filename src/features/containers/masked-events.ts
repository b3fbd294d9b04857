import { parseExactJson } from '../../core/int64.ts';
import { hasSecretImage, MASK, maskCommand } from '../../core/masking.ts';
import { TASK_LABEL } from '../../docker/swarm-tasks.ts';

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
 * Masks what a line of `/events` quotes of a task's spec: labels, arguments and a secret image. The
 * engine has already applied the client's filters.
 */
export function maskTaskEvent(line: Uint8Array): Uint8Array {
  const text = Buffer.from(line).toString();
  if (!text.includes(`"${TASK_LABEL}":`)) return line;
  const event = parseExactJson(text) as EngineEvent;
  const attributes = event.Actor?.Attributes ?? {};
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
  return Buffer.from(`${JSON.stringify(event)}\n`);
}
