// Service labels that limit who reaches a service: its traffic rules and its restricted ports.

import { PUBLISH_LABEL, parsePortRestrictions } from './port-restrictions.ts';
import { parseRules, RULE_LABELS } from './traffic-rules.ts';

type Labels = Readonly<Record<string, string>>;

export const ACCESS_LABELS: readonly string[] = [...Object.values(RULE_LABELS), PUBLISH_LABEL];

/** Start of the manager's warnings about access labels. Such a warning keeps no task from running. */
export const ACCESS_WARNING = 'access: ';

/** Returns the access labels among `labels`, in a fixed order. */
export function accessLabelsOf(labels: Labels = {}): Labels {
  return Object.fromEntries(
    ACCESS_LABELS.flatMap((name) => (labels[name] === undefined ? [] : [[name, labels[name]]])),
  );
}

/** Checks whether two sets of labels have the same access labels. */
export function hasSameAccess(a: Labels | undefined, b: Labels | undefined): boolean {
  return ACCESS_LABELS.every((name) => a?.[name] === b?.[name]);
}

/** Finds the first access label with an invalid value. */
export function invalidAccessLabel(
  labels: Labels | undefined,
): { readonly name: string; readonly reason: string } | undefined {
  for (const [name, value] of Object.entries(accessLabelsOf(labels))) {
    try {
      (name === PUBLISH_LABEL ? parsePortRestrictions : parseRules)(value);
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
      return { name, reason: error.message };
    }
  }
  return undefined;
}
