/** Default path of the engine's settings. */
export const DAEMON_CONFIG = '/etc/docker/daemon.json';

/** Returns a list from the text of that file. It is empty if the file or the setting is absent. */
export function listSetting(text: string | undefined, key: string): readonly string[] {
  try {
    const value: unknown = JSON.parse(text ?? '{}')[key];
    return Array.isArray(value) ? value.map(String) : [];
  } catch {
    return []; // The engine cannot be running with an invalid file.
  }
}
