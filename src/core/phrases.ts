// Phrases that the CLI, the agent and the dashboard's page share.

/** Formats a count with a regular noun: `1 node`, `3 nodes`. */
export function countOf(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`;
}

/** Names a node that a result of the whole cluster lacks. */
export function missingSentence(node: {
  readonly name?: string;
  readonly reason?: string;
}): string {
  return `Node ${node.name} is missing: ${node.reason}`;
}

/** Formats a share between 0 and 1 without rounding errors: `7%`, `0.5%`. */
export function percentOf(share: number): string {
  return `${Number((share * 100).toPrecision(12))}%`;
}

/** Describes the cause of an ejection, such as `frozen on port 80/tcp`. */
export function describeFault(fault: { readonly Reason?: string; readonly Port?: number }): string {
  return `${fault.Reason} on port ${fault.Port}/tcp`;
}

export function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Truncates an ID as Docker's `stringid.TruncateID` does. */
export function shortId(id: string): string {
  return id.slice(0, 12);
}

/** Lists the first names, and counts the others: `a, b, c and 2 more`. */
export function shortList(names: readonly string[], max = 3): string {
  const more = names.length > max ? ` and ${names.length - max} more` : '';
  return names.slice(0, max).join(', ') + more;
}
