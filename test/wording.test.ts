// Enforces that no decision depends on the wording of a message. CONTRIBUTING.md has the rule.
import { readdirSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { test } from 'tap';
import { bypassNote } from '../src/cli/service/canary-progress.ts';
import { lacksEngine, updateFailure } from '../src/cli/service/wait-failures.ts';
import { causeOf } from '../src/manager/objects/node-absence.ts';

/** Files that turn the text of another program into a code, besides those named after a release. */
const READERS = [
  'docker-refusals.ts',
  'etcd-credentials.ts',
  'etcd-error.ts',
  'lego-problems.ts',
  'packet-writes.ts',
  'task-errors.ts',
  // The others test for a path, for words that a worker may show, and for grammar.
  'image-resolver.ts',
  'node-report.ts',
  'stack-error.ts',
];
const TEXT = String.raw`(?:[mM]essage|\b[eE]rr|\berror|stderr|details|errorText\(\w+\))`;
const SEARCH = new RegExp(
  String.raw`${TEXT}\??\.(?:startsWith|endsWith|includes|match)\(|\.(?:test|exec)\([\w.?]*${TEXT}\b`,
);

const sources = readdirSync('src', { recursive: true, encoding: 'utf8' })
  .filter((file) => /\.tsx?$/.test(file))
  .map((file) => ({ name: basename(file), text: readFileSync(join('src', file), 'utf8') }));

test('only the listed files search a message', (t) => {
  const found = sources.filter(
    ({ name, text }) => !name.startsWith('release-') && SEARCH.test(text),
  );
  const names = found.map(({ name }) => name);
  t.ok(names.includes('docker-refusals.ts'), 'finds a search');
  t.same(
    names.filter((name) => !READERS.includes(name)),
    [],
  );
  t.end();
});

test('an expected failure has a code', (t) => {
  const plain = sources.filter(({ text }) => /new Error\(\s*['`]Cannot /.test(text));
  t.same(
    plain.map(({ name }) => name),
    [],
    'use operationFailed(), or invariant() for a bug',
  );
  t.end();
});

test("the CLI reads a status's fields, and the sentences of an earlier leader", (t) => {
  const tasks = [{ ID: 'a' }, { ID: 'b' }];
  const failed = (UpdateStatus: object) => updateFailure('', { UpdateStatus }, tasks).task?.ID;
  t.equal(failed({ Message: 'see task a', FailedTaskID: 'b' }), 'b');
  t.equal(failed({ Message: 'update paused due to failure or early termination of task a' }), 'a');

  const Message = "; connections to the tasks' own addresses bypass the share, and do not count";
  t.equal(bypassNote({ UpdateStatus: { Canary: { IsBypassed: true } } }).length, 1);
  t.equal(bypassNote({ UpdateStatus: { Canary: {}, Message } }).length, 1);
  t.equal(bypassNote({ UpdateStatus: { Canary: {} } }).length, 0);

  const Err = 'no suitable node (runtime "docker" not available on 1 node)';
  t.ok(lacksEngine({ Status: { Err: 'other words', LacksEngine: true } }));
  t.ok(lacksEngine({ Status: { Err } }));
  t.end();
});

test("a node's cause is its code, unless an earlier leader has changed the message", (t) => {
  const cause = { code: 'unreachable', message: 'other words' } as const;
  t.equal(causeOf({ cause, message: 'other words' }), 'unreachable');
  t.equal(causeOf({ cause, message: '' }), undefined);
  t.equal(causeOf({ cause, message: 'agent is restarting' }), 'restart');
  t.equal(causeOf({ message: 'its peers cannot reach it' }), 'unreachable');
  t.end();
});
