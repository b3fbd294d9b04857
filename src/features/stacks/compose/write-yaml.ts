import { Scalar, stringify } from 'yaml';
import { escapeControlsInLines } from '../../../core/control-characters.ts';
import { type MapNode, toPlain, withEntry } from './tree.ts';

/**
 * Serializes a project as one Compose file in the long syntax. Sorted keys make the output
 * deterministic. Dollar signs are doubled, so the output can be loaded again.
 *
 * @param skipInterpolation - True if the project still has its references to variables. Dollar
 *   signs then stay as they are.
 */
export function writeYaml(model: MapNode, skipInterpolation = false): string {
  // Omit the Compose fields `version`, which is obsolete, and `include`, which is already resolved.
  const whole = withEntry(withEntry(model, 'version', undefined), 'include', undefined);
  return stringify(escaped(toPlain(whole), skipInterpolation ? '$' : '$$'), {
    sortMapEntries: true,
    aliasDuplicateObjects: false,
    lineWidth: 0,
  });
}

function escaped(value: unknown, dollar: string): unknown {
  if (typeof value === 'string') return toScalar(value.replaceAll('$', () => dollar));
  if (Array.isArray(value)) return value.map((item) => escaped(item, dollar));
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(
    Object.entries(value).map(([key, inner]) => [key, escaped(inner, dollar)]),
  );
}

/**
 * Double-quotes a YAML string that contains control characters. The CLI prints these characters as
 * escapes, and YAML reads escapes only in double quotes.
 */
function toScalar(text: string): string | Scalar {
  if (escapeControlsInLines(text) === text) return text;
  return Object.assign(new Scalar(text), { type: Scalar.QUOTE_DOUBLE });
}
