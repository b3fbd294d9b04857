import type { Lab, LabHost } from '../test/support/lab/lab.ts';

/** Two hosts that share a floating address, in front of HTTP servers on port 80. */
export interface FailoverSide {
  readonly lab: Lab;
  readonly client: LabHost;
  readonly address: string;
  /** Waits until one host holds the address and the other one stands by. Returns the holder. */
  holder(): Promise<LabHost>;
  /** Takes a host out of service in the program's orderly way. */
  drain(host: LabHost): Promise<void>;
  /** Kills a host's daemon with SIGKILL. */
  kill(host: LabHost): Promise<void>;
  /** Puts a drained or killed host back into service. */
  restore(host: LabHost): Promise<void>;
}
