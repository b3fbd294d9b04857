import { Composer, CST, type Document, Lexer, type LineCounter, Parser } from 'yaml';
import { FENCE, FENCE_MESSAGE, findLookalike } from './source-text.ts';
import { type Problem, StackError, stackError } from './stack-error.ts';

/** Maximum nesting depth of a YAML document. Much deeper documents overflow the call stack. */
export const DEPTH_MAX = 100;
/** Maximum number of parser states besides the open collections: the document, and a scalar. */
const PARSER_STATES_MAX = 3;

export interface YamlSource {
  /** File name to show in messages. */
  readonly file: string;
  /** Receives the offsets of the lines. */
  readonly lines: LineCounter;
  /** Receives a warning for each character that only looks like YAML syntax. */
  readonly suspect: (problem: Problem) => void;
}

/** @throws {StackError} if the syntax is invalid, or the nesting is too deep */
export function parseDocuments(text: string, source: YamlSource): Document.Parsed[] {
  const { file, lines } = source;
  const lookalikes: Problem[] = [];
  const composer = new Composer({ version: '1.2', logLevel: 'error' });
  const documents = [...composer.compose(tokensOf(text, source, lookalikes))];
  const errors = [
    ...documents.flatMap((document) => document.errors),
    ...(documents.length === 0 ? composer.streamInfo().errors : []),
  ];
  const texts = text.split('\n');
  const fence = texts.findIndex((line, at) => FENCE.test(at === 0 ? line.trim() : line));
  if (fence !== -1 && (errors.length > 0 || fence === 0)) {
    throw stackError({ file, line: fence + 1 }, [], `this line ${FENCE_MESSAGE}`);
  }
  for (const problem of lookalikes) source.suspect(problem);
  if (errors.length === 0) return documents;
  const explained = new Set(lookalikes.map(({ place }) => place.line));
  const problems = errors
    .map(({ pos, message }) => ({
      place: { file, line: lines.linePos(pos[0]).line },
      path: [],
      message,
    }))
    .filter(({ place }) => !explained.has(place.line));
  // A tab confuses the parser about all later lines.
  const tabbed = problems.find(({ place }) => /^ *\t/.test(texts[place.line - 1] ?? ''));
  if (tabbed !== undefined) {
    throw stackError(tabbed.place, [], 'this line is indented with a tab: expected spaces');
  }
  throw new StackError([...lookalikes, ...problems]);
}

/** Runs the parser step by step, to limit the nesting and to inspect the unquoted text. */
function* tokensOf(
  text: string,
  { file, lines }: YamlSource,
  lookalikes: Problem[],
): Generator<CST.Token> {
  const parser = new Parser(lines.addNewLine);
  lines.addNewLine(0);
  let isPlain = false;
  for (const lexeme of new Lexer().lex(text)) {
    const start = parser.offset;
    const placeAt = (offset: number) => ({ file, line: lines.linePos(start + offset).line });
    const found = isPlain ? findLookalike(lexeme) : undefined;
    isPlain = lexeme === CST.SCALAR && parser.stack.at(-1)?.type !== 'block-scalar';
    yield* parser.next(lexeme);
    if (found !== undefined) {
      lookalikes.push({
        place: placeAt(found.offset),
        path: [],
        message: `this line ${found.message}`,
      });
    }
    if (parser.stack.length > DEPTH_MAX + PARSER_STATES_MAX) {
      throw stackError(placeAt(0), [], `expected no more than ${DEPTH_MAX} levels of nesting`);
    }
  }
  yield* parser.end();
}
