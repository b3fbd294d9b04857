// Reads the results of a test process from its output.
import { Parser } from 'tap-parser';
import { stringify } from 'yaml';

/** Pattern of the comment with which `import-tests.mjs` announces a file. */
const FILE_COMMENT = /^# file: (\S+)/;

/**
 * Counts the tests and subtests in TAP output. Assertions and skipped tests do not count. A process
 * that fails outside its tests, or that ends early, counts as one failed test.
 *
 * @param ending - Description of an abnormal end of the process.
 * @returns the counts, a text for each innermost failure, and `{ seconds, ok }` of each announced file
 */
export function readReport(text, ending) {
  const report = { passed: 0, failed: 0, failures: [], files: {} };
  const parser = new Parser();
  follow(parser, [], report);
  let file = { seconds: 0, ok: true };
  parser.on('comment', (comment) => {
    const name = FILE_COMMENT.exec(comment)?.[1];
    if (name === undefined) return;
    file = { seconds: 0, ok: true };
    report.files[name] = file;
  });
  parser.on('assert', ({ time, ok, todo, skip }) => {
    file.seconds += (time ?? 0) / 1_000;
    if (!ok && !todo && !skip) file.ok = false;
  });
  parser.end(text);
  // The parser reports output without tests as skipped.
  const isWhole = parser.planEnd > 0 && parser.planEnd === parser.count;
  if (!isWhole)
    report.failures.push(`the output ended before the result (${ending ?? 'no error'})`);
  else if (report.failures.length === 0 && (ending !== undefined || !parser.ok)) {
    report.failures.push(ending ?? 'the output is not valid TAP');
  }
  if (!isWhole || (report.failures.length > 0 && report.failed === 0)) report.failed += 1;
  // A crash loses the last output, so its cause may lie in the last announced file or in a later one.
  if (!isWhole && file.ok) delete report.files[Object.keys(report.files).at(-1)];
  return report;
}

function follow(parser, path, report) {
  const { failures } = report;
  let known = failures.length;
  // The result of a test is the assertion that follows its output.
  let isTest = false;
  parser.on('child', (child) => {
    isTest = true;
    follow(child, [...path, child.name], report);
  });
  parser.on('assert', ({ ok, todo, skip, name, diag }) => {
    if (!todo && !skip) {
      if (isTest) report[ok ? 'passed' : 'failed'] += 1;
      if (!ok && failures.length === known) {
        failures.push([[...path, name].join(' > '), diag ? stringify(diag) : ''].join('\n'));
      }
    }
    isTest = false;
    known = failures.length;
  });
}
