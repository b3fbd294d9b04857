/** Default path of the agent's configuration file. */
export const CONFIG_PATH_DEFAULT = '/etc/weft/agent.yaml';
/** Default run directory of the agent. */
export const RUN_DIRECTORY_DEFAULT = '/run/weft';
/** Default path of the agent's API socket. */
export const SOCKET_DEFAULT: string = socketIn(RUN_DIRECTORY_DEFAULT);

/** Returns the default path of the API socket in a run directory. */
export function socketIn(runDirectory: string): string {
  return `${runDirectory.replace(/\/+$/, '')}/weft.sock`;
}
