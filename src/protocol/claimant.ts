import * as z from 'zod';
import { escapeControls } from '../core/control-characters.ts';
import { cutText, type Infer, lazyObject } from '../core/schemas.ts';

/** Host that presents a node's certificate. A copy of a disk makes two of them. */
export type Claimant = Infer<typeof claimantSchema>;
export const claimantSchema = lazyObject(() => ({
  /** Random ID of this start of the node. No disk has it, unlike a machine ID. */
  runId: z.string().min(1).max(64),
  hostname: cutText(253).transform(escapeControls),
  /** Advertised address, or another address of a host that lacks it. */
  address: cutText(64).transform(escapeControls),
}));
