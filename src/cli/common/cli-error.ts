import { CodedError } from '../../core/coded-error.ts';

export type CliErrorDetail =
  /** The command line is invalid. The user should read the help of `command`. */
  | { readonly code: 'USAGE'; readonly command?: string }
  /** The target, such as a service, does not exist, or its state forbids the operation. */
  | { readonly code: 'REFUSED' }
  /** Another client changed an API object between the CLI's read and the CLI's update. */
  | { readonly code: 'CONFLICT' }
  /** The command failed for several of its objects. The message has one line per failure. */
  | { readonly code: 'TARGETS' };

/** Failure that the user can act on. The CLI prints the message without a stack trace. */
export class CliError extends CodedError<CliErrorDetail> {
  override readonly name = 'CliError';
}

/** @param message - Text that names the flag, the given value and the expected value. */
export function usageError(message: string): CliError {
  return new CliError({ code: 'USAGE' }, message);
}

/** Creates the error for a CLI command that is valid but cannot be carried out. */
export function refused(message: string, options?: ErrorOptions): CliError {
  return new CliError({ code: 'REFUSED' }, message, options);
}

/** Pattern of the gRPC prefix that the Docker Engine API adds to some error messages. */
const GRPC_PREFIX = /rpc error: code = \w+ desc = /g;

/** `docker swarm` commands in the API's errors, for which the CLI substitutes its own. */
const DOCKER_COMMAND = /\bdocker swarm(?= (?:init|join|leave|unlock)\b)/g;

/** Formats a message with advice. `running` is the command's full name, if parsing got so far. */
export function describeFailure(error: ExpectedError, running: string | undefined): string {
  const message = error.message.replaceAll(GRPC_PREFIX, '').replaceAll(DOCKER_COMMAND, 'weft');
  const lines = `${message}${adviceFor(error)}`.split('\n').map((line) => `weft: ${line}`);
  if (error.detail.code === 'USAGE') {
    lines.push(`See '${error.detail.command ?? running ?? 'weft'} --help'`);
  }
  return lines.map((line) => `${line}\n`).join('');
}

/** Checks the error's name, because importing `HttpError` would slow down every `--help`. */
function adviceFor(error: ExpectedError): string {
  if (error.name !== 'HttpError' || error.detail.code !== 'UNREACHABLE') return '';
  if (error.detail.systemCode === 'SSH') return ''; // The message has the advice for that host.
  return error.detail.systemCode === 'EACCES' || error.detail.systemCode === 'EPERM'
    ? "; only root can use the agent's socket, use sudo"
    : '; is it running? Start it with "weft agent"';
}

/** Error with a machine-readable `detail.code`. */
export type ExpectedError = Error & {
  readonly detail: {
    readonly code: string;
    readonly command?: string;
    readonly systemCode?: string;
  };
};

/** An error that the user can act on has a `detail.code`. Others are bugs, and print a trace. */
export function isExpected(error: unknown): error is ExpectedError {
  if (!(error instanceof Error) || !('detail' in error)) return false;
  const { detail } = error;
  return typeof detail === 'object' && detail !== null && 'code' in detail;
}
