/**
 * Characters that can manipulate a terminal: controls (C0, DEL, C1), line separators, and
 * bidirectional embeddings, overrides and isolates. Directional marks and joiners are excluded,
 * because ordinary text needs them.
 */
const CONTROLS = /[\p{Cc}\u2028-\u202e\u2066-\u2069]/gu;

const SHORT_ESCAPES: Readonly<Record<string, string>> = { '\n': '\\n', '\r': '\\r', '\t': '\\t' };

/** Replaces every control character by its JSON escape, such as `\u001b`. */
export function escapeControls(text: string): string {
  return text.replace(CONTROLS, toEscape);
}

/** Escapes control characters except newlines and tabs. Formatted JSON keeps its value. */
export function escapeControlsInLines(text: string): string {
  return text.replace(CONTROLS, (control) =>
    control === '\n' || control === '\t' ? control : toEscape(control),
  );
}

function toEscape(control: string): string {
  return SHORT_ESCAPES[control] ?? `\\u${control.charCodeAt(0).toString(16).padStart(4, '0')}`;
}
