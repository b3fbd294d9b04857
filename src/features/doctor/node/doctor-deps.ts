import type { Clock } from '../../../core/capabilities.ts';
import type { Node } from '../../../node/node.ts';
import type { NodeDeps } from '../../../node/node-options.ts';
import type { Diagnostics } from '../../diagnostics/node/diagnostics.ts';

export interface DoctorDeps extends NodeDeps {
  readonly clock: Clock;
  readonly node: Node;
  readonly diagnostics: Diagnostics;
}
