export const CONFIG_PATH_DEFAULT = '/etc/weft/agent.yaml';
export const RUN_DIRECTORY_DEFAULT = '/run/weft';
export const SOCKET_DEFAULT: string = socketIn(RUN_DIRECTORY_DEFAULT);

export function socketIn(runDirectory: string): string {
  return `${runDirectory.replace(/\/+$/, '')}/weft.sock`;
}
