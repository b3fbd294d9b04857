// The accepted differences between each release and the current program. Three more differences
// from f6d55af are changes of meaning, which no line of a surface shows:
//
// - An `UpdateConfig` without `Parallelism` replaces all tasks at once, not one. Docker and later
//   releases read 0, and a request does not show what its client expects. Stored services keep 1.
// - About half of the log messages have other words. A line has one message, so the old words would
//   break the filters that were written for later releases.
// - `/metrics` on loopback refuses a browser that asks for a foreign name. Otherwise any web page
//   could read the metrics through DNS rebinding.
import type { Test } from 'tap';
import { FIRST_RELEASE } from './release.ts';

/** Part of a release's surface that the current program lacks on purpose. */
interface Difference {
  readonly release: string;
  /** Pattern of the surface's lines. */
  readonly lines: RegExp;
  readonly reason: string;
}

/** All accepted differences. An addition is no difference. */
const DIFFERENCES: readonly Difference[] = [
  {
    release: FIRST_RELEASE,
    lines: /^field log \.level number$/,
    reason: 'later releases write a name, and the setting log-level-numbers restores the number',
  },
  {
    release: FIRST_RELEASE,
    lines: /^(?:field|route) .*\.ContainerSpec\.HealthCheck\b/,
    reason:
      'Docker and later releases return Healthcheck, and requests may use either name. With both ' +
      'in a spec, a client that deletes one and sends the spec back would keep the health check',
  },
  {
    release: FIRST_RELEASE,
    lines:
      /^field .*\.(?:Engine\.Labels object|(?:UpdateConfig\.Delay|JobIteration\.Index) number)$/,
    reason:
      "Docker and later releases omit an empty value, and Docker's clients print and compare the JSON",
  },
  {
    release: FIRST_RELEASE,
    lines: /^field .*insertDefaults=true .*\.Resources\.(?:Limits|Reservations) object$/,
    reason: 'Docker and later releases insert no empty limits and reservations as defaults',
  },
];

/** Returns the lines of a release that `current` lacks without an accepted reason. */
export function lostLines(
  release: string,
  lines: readonly string[],
  current: ReadonlySet<string>,
): string[] {
  const accepted = DIFFERENCES.filter((one) => one.release === release);
  return lines.filter(
    (line) => !current.has(line) && !accepted.some((one) => one.lines.test(line)),
  );
}

/** Checks that no line is lost, and that each accepted difference among `lines` still occurs. */
export function compare(
  t: Test,
  release: string,
  lines: readonly string[],
  current: ReadonlySet<string>,
): void {
  t.strictSame(lostLines(release, lines, current), [], `nothing of ${release} is lost`);
  for (const difference of DIFFERENCES.filter((one) => one.release === release)) {
    const covered = lines.filter((line) => difference.lines.test(line));
    if (covered.length === 0) continue;
    t.ok(
      covered.some((line) => !current.has(line)),
      `${release} differs: ${difference.reason}`,
    );
  }
}
