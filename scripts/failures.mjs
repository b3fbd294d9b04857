// Extracts the failures of a test run, so that the runner can repeat them at the end of its output.
import { Parser } from 'tap-parser';
import { stringify } from 'yaml';

/**
 * Lists the innermost failures in TAP output. Omits a parent test that failed only because one of
 * its subtests failed.
 *
 * @param text - Test output in TAP version 14.
 * @returns one text per failure, with the names of the enclosing tests and the diagnostics
 */
export function failuresIn(text) {
  const failures = [];
  const parser = new Parser();
  follow(parser, [], failures);
  parser.end(text);
  return failures;
}

function follow(parser, path, failures) {
  let known = failures.length;
  parser.on('child', (child) => follow(child, [...path, child.name], failures));
  parser.on('assert', ({ ok, todo, skip, name, diag }) => {
    if (!ok && !todo && !skip && failures.length === known) {
      failures.push([[...path, name].join(' > '), diag ? stringify(diag) : ''].join('\n'));
    }
    known = failures.length;
  });
}
