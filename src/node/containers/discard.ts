/** Leaves an answer's body unread, which lets go of its connection. */
export function discard(response: Response): void {
  response.body?.cancel().catch(() => undefined); // one that is broken is left, too
}
