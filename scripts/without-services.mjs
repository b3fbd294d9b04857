// Keeps Debian packages from starting and enabling their services. This file loads before any
// package is installed.
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, readlinkSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';

/** Script that decides whether a package may start a service (invoke-rc.d(8)). */
const POLICY = 'usr/sbin/policy-rc.d';
/** Folders with the links that enable units, including the aliases for activation by D-Bus. */
const UNIT_FOLDERS = ['etc/systemd/system', 'etc/systemd/user'];
const RUNLEVEL_FOLDERS = [...'S2345'].map((level) => `etc/rc${level}.d`);
const START_LINK = /^S\d\d/;
const INTERRUPTS = ['SIGINT', 'SIGTERM', 'SIGHUP'];

/**
 * Runs `install`, and then disables each service, socket and timer that `install` has enabled.
 * A temporary policy-rc.d stops the packages from starting them. An existing policy stays.
 *
 * @param {() => void} install
 * @param {string} root - Root folder of the system.
 */
export function withoutServices(install, root = '/') {
  const policy = join(root, POLICY);
  const isOurs = !existsSync(policy);
  const enabled = new Set(bootLinks(root).map(({ service }) => service));
  // Ctrl-C must end apt-get alone, so that the `finally` block still runs.
  const ignore = () => undefined;
  for (const signal of INTERRUPTS) process.on(signal, ignore);
  if (isOurs) writeFileSync(policy, '#!/bin/sh\nexit 101\n', { mode: 0o755 });
  try {
    install();
  } finally {
    const added = bootLinks(root).filter(({ service }) => !enabled.has(service));
    for (const { disable } of added) disable();
    if (isOurs) rmSync(policy);
    if (added.length > 0 && existsSync(join(root, 'run/systemd/system'))) {
      spawnSync('systemctl', ['daemon-reload'], { stdio: ['ignore', 2, 2] });
    }
    for (const signal of INTERRUPTS) process.off(signal, ignore);
  }
}

/**
 * Lists the links that enable a unit or an init script. `service` identifies the link's target,
 * because an upgrade may move or renumber the link of an enabled service.
 */
function bootLinks(root) {
  const units = UNIT_FOLDERS.flatMap((folder) =>
    linksIn(join(root, folder))
      .filter((link) => readlinkSync(link) !== '/dev/null') // Such a link masks a unit.
      .map((link) => ({
        service: join(folder, basename(readlinkSync(link))),
        disable: () => rmSync(link),
      })),
  );
  const scripts = RUNLEVEL_FOLDERS.flatMap((folder) =>
    linksIn(join(root, folder))
      .map((link) => basename(link))
      .filter((name) => START_LINK.test(name))
      .map((name) => ({
        service: name.replace(START_LINK, ''),
        // A stop link keeps the script disabled in later upgrades (update-rc.d(8)).
        disable: () =>
          renameSync(join(root, folder, name), join(root, folder, `K${name.slice(1)}`)),
      })),
  );
  return [...units, ...scripts];
}

function linksIn(folder) {
  if (!existsSync(folder)) return [];
  return readdirSync(folder, { withFileTypes: true }).flatMap((entry) => {
    const path = join(folder, entry.name);
    if (entry.isDirectory()) return linksIn(path);
    return entry.isSymbolicLink() ? [path] : [];
  });
}
