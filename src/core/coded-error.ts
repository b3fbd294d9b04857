/** Expected failure, as opposed to a bug. Callers match `detail.code`, never the message. */
export class CodedError<Detail extends { readonly code: string }> extends Error {
  readonly detail: Detail;

  constructor(detail: Detail, message: string, options?: ErrorOptions) {
    super(message, options);
    this.detail = detail;
  }
}

/** Creates an expected failure that no caller tells from others. The CLI prints it without a trace. */
export function operationFailed(message: string, options?: ErrorOptions): Error {
  return new CodedError({ code: 'OPERATION_FAILED' }, message, options);
}

export function errorText(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
