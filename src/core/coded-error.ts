/** Expected failure, as opposed to a bug. Callers match `detail.code`, never the message. */
export class CodedError<Detail extends { readonly code: string }> extends Error {
  readonly detail: Detail;

  constructor(detail: Detail, message: string, options?: ErrorOptions) {
    super(message, options);
    this.detail = detail;
  }
}
