// Collects the evidence of a test process, and keeps it if the process fails.
import { appendFileSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { loadavg, tmpdir } from 'node:os';
import { basename, join } from 'node:path';

const SAMPLE_INTERVAL_MS = 2_000;

export class JobRecord {
  /** Folder of the evidence. `test/support/lab/agent-record.ts` adds that of the agents. */
  folder = mkdtempSync(join(tmpdir(), 'weft-test-'));
  #samples = [sample()];
  #timer = setInterval(() => this.#samples.push(sample()), SAMPLE_INTERVAL_MS);

  append(name, text) {
    appendFileSync(join(this.folder, name), text);
  }

  discard() {
    clearInterval(this.#timer);
    rmSync(this.folder, { recursive: true, force: true });
  }

  /**
   * Completes the folder, and returns a summary.
   *
   * @param command - Command that repeats the job with its seed.
   */
  keep(command) {
    clearInterval(this.#timer);
    const samples = [...this.#samples, sample()];
    const rows = samples.slice(1).map((to, index) => {
      const time = new Date(to.epochMs).toISOString();
      return `${time} ${pressure(samples[index], to)}, load ${to.load.toFixed(1)}\n`;
    });
    this.append('cpu-pressure.txt', rows.join(''));
    const loadMax = Math.max(...samples.map(({ load }) => load)).toFixed(1);
    const stallFiles = readdirSync(this.folder).filter((name) => name.endsWith('.stalls'));
    const summary = [
      `repeat: ${command}`,
      `CPU pressure: ${pressure(samples[0], samples.at(-1))}, load up to ${loadMax}`,
      ...stallFiles.map((name) => longestStall(join(this.folder, name))),
      `output and logs: ${this.folder}`,
    ].join('\n');
    this.append('summary.txt', `${summary}\n`);
    return summary;
  }
}

function sample() {
  return { epochMs: Date.now(), load: loadavg()[0], waitedMs: cpuWaitMs() };
}

/** Returns the time since boot in which a task waited for a core, or NaN for a kernel without PSI. */
function cpuWaitMs() {
  try {
    return Number(/total=(\d+)/.exec(readFileSync('/proc/pressure/cpu', 'utf8'))[1]) / 1_000;
  } catch {
    return Number.NaN;
  }
}

function pressure(from, to) {
  const share = (to.waitedMs - from.waitedMs) / (to.epochMs - from.epochMs);
  return Number.isFinite(share) ? `${Math.round(share * 100)} %` : 'unknown';
}

function longestStall(file) {
  const stalls = [...readFileSync(file, 'utf8').matchAll(/^(\d+) (.+)$/gm)];
  const [longest] = stalls.sort((a, b) => b[1] - a[1]);
  const text = longest === undefined ? 'none' : `${longest[1]} ms, until ${longest[2]}`;
  return `longest stall of ${basename(file, '.stalls')}: ${text}`;
}
