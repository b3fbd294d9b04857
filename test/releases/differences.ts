// The accepted differences between each release and the current program. Three more differences
// from 0.1.0 are changes of meaning, which no line of a surface shows:
//
// - An `UpdateConfig` without `Parallelism` replaces all tasks at once, not one. Docker and later
//   releases read 0, and a request does not show what its client expects. Stored services keep 1.
// - About half of the log messages have other words. A line has one message, so the old words would
//   break the filters that were written for later releases.
// - `/metrics` on loopback refuses a browser that asks for a foreign name. Otherwise any web page
//   could read the metrics through DNS rebinding.
//
// The results of script.ts omit two more differences from 0.1.0 and 0.2.0. WEFT_COMPAT or its
// header undoes both, as earlier-scripts.test.ts and engine-api.test.ts check:
//
// - A wait fails if a new task exits within 5 s, or three times in a row.
// - `Version` of `/version` is the engine's, because installers check it for the engine's features.
//
// Unlike in all three releases, a wait fails if a node does not confirm a closed port, or an old task
// does not stop. Success would claim a change that is not in force.
import type { Test } from 'tap';
import { FIRST_RELEASE, SECOND_RELEASE } from './release.ts';

/** Part of a release's surface that the current program lacks on purpose. */
interface Difference {
  readonly releases: readonly string[];
  /** Pattern of the surface's lines. */
  readonly lines: RegExp;
  readonly reason: string;
  /** True if WEFT_COMPAT brings the lines back. */
  readonly isRestorable?: true;
}

/** Releases whose scripts may need WEFT_COMPAT. */
export const COMPAT_RELEASES: readonly string[] = [FIRST_RELEASE, SECOND_RELEASE];

/** All accepted differences. An addition is no difference. */
const DIFFERENCES: readonly Difference[] = [
  {
    releases: [FIRST_RELEASE],
    lines: /^field log \.level number$/,
    reason: 'later releases write a name, and the setting log-level-numbers restores the number',
  },
  {
    releases: [FIRST_RELEASE],
    lines: /^(?:field|route) .*\.ContainerSpec\.HealthCheck\b/,
    reason:
      'Docker and later releases return Healthcheck, and requests may use either name. With both ' +
      'in a spec, a client that deletes one and sends the spec back would keep the health check',
  },
  {
    releases: [FIRST_RELEASE],
    lines:
      /^field .*\.(?:Engine\.Labels object|(?:UpdateConfig\.Delay|JobIteration\.Index) number)$/,
    reason:
      "Docker and later releases omit an empty value, and Docker's clients print and compare the JSON",
  },
  {
    releases: [FIRST_RELEASE],
    lines: /^field .*insertDefaults=true .*\.Resources\.(?:Limits|Reservations) object$/,
    reason: 'Docker and later releases insert no empty limits and reservations as defaults',
  },
  {
    releases: [FIRST_RELEASE],
    lines: /^script rollback: update .* verify: Service converged$/,
    reason: 'scripts for later releases take this line to mean that the update is in place',
  },
  {
    releases: COMPAT_RELEASES,
    lines: /^script rollback: update exits 0$/,
    reason: 'a deployment that was rolled back must fail its pipeline',
    isRestorable: true,
  },
  {
    releases: COMPAT_RELEASES,
    lines: /^script stack: .* ends with verify: Service converged$/,
    reason: 'the line is still there, but the last lines name the services, as in later releases',
    isRestorable: true,
  },
  {
    releases: COMPAT_RELEASES,
    lines: /^script job: (?:ps|logs) lists /,
    reason: "a job keeps its earlier runs, so that the next run does not delete a failure's log",
    isRestorable: true,
  },
  {
    releases: COMPAT_RELEASES,
    lines: /^script job: ls failed lists /,
    reason: 'without the count, a failed job looks like one that has yet to start',
    isRestorable: true,
  },
  {
    releases: COMPAT_RELEASES,
    lines: /^script tables: status lists ID /,
    reason: 'all tables of the status name a node by its host name',
    isRestorable: true,
  },
  {
    releases: COMPAT_RELEASES,
    lines: /^script input: subnet exits 0$/,
    reason:
      "a new cluster's subnets begin at 10.79.0.0, away from the defaults of clouds. " +
      'init --default-addr-pool 10.0.0.0/8 gives the earlier ones',
  },
  {
    releases: COMPAT_RELEASES,
    lines: /^script input: misspelled label exits 0$/,
    reason: 'the label names weft and a rule, but would leave the service open',
  },
  {
    releases: [SECOND_RELEASE],
    lines: /^script rules: (?:empty \w+ list|bare port) exits 0$/,
    reason: 'an unset variable, or a port without its source, would admit every client',
  },
  {
    releases: ['0.3.0'],
    lines: /^script input: own .*label exits 1$/,
    reason: "a label without a prefix is the user's own, as in the earlier releases",
  },
];

function differencesOf(release: string, hasCompat: boolean): Difference[] {
  return DIFFERENCES.filter(
    ({ releases, isRestorable }) => releases.includes(release) && !(hasCompat && isRestorable),
  );
}

/** Returns the lines of a release that `current` lacks without an accepted reason. */
export function lostLines(
  release: string,
  lines: readonly string[],
  current: ReadonlySet<string>,
  hasCompat = false,
): string[] {
  const accepted = differencesOf(release, hasCompat);
  return lines.filter(
    (line) => !current.has(line) && !accepted.some((one) => one.lines.test(line)),
  );
}

/**
 * Checks that no line is lost, and that each accepted difference among `lines` still occurs.
 *
 * @param hasCompat - True if `current` comes from a run with WEFT_COMPAT.
 */
export function compare(
  t: Test,
  release: string,
  lines: readonly string[],
  current: ReadonlySet<string>,
  hasCompat = false,
): void {
  t.strictSame(lostLines(release, lines, current, hasCompat), [], `nothing of ${release} is lost`);
  for (const difference of differencesOf(release, hasCompat)) {
    const covered = lines.filter((line) => difference.lines.test(line));
    if (covered.length === 0) continue;
    t.ok(
      covered.some((line) => !current.has(line)),
      `${release} differs: ${difference.reason}`,
    );
  }
}
