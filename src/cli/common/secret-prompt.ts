import { createInterface } from 'node:readline';
import { Writable } from 'node:stream';

/** Exit status that shells report after SIGINT: 128 + 2. */
const INTERRUPTED = 130;

/** Reads a line without echo, or '' if the input ends first. Ctrl-C terminates the process. */
export async function promptSecret(prompt: string): Promise<string> {
  const { stdin, stderr } = process;
  const nowhere = new Writable({ write: (_chunk, _encoding, done) => done() });
  const lines = createInterface({ input: stdin, output: nowhere, terminal: true, historySize: 0 });
  stderr.write(prompt);
  return await new Promise((resolve) => {
    let answer = '';
    let isInterrupted = false;
    lines.once('line', (line) => {
      answer = line;
      lines.close();
    });
    lines.once('SIGINT', () => {
      isInterrupted = true;
      lines.close(); // Closing readline restores the terminal's echo.
      // A SIGINT handler may delay the exit. The promise stays pending, so the caller cannot go on.
      process.exitCode = INTERRUPTED;
      process.kill(process.pid, 'SIGINT');
    });
    lines.once('close', () => {
      stderr.write('\n');
      if (!isInterrupted) resolve(answer);
    });
  });
}
