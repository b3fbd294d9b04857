/** Error of the local API, with an HTTP status and a message for the operator. */
export class LocalApiError extends Error {
  override readonly name = 'LocalApiError';
  readonly status: 400 | 403 | 404 | 409 | 503;

  constructor(status: 400 | 403 | 404 | 409 | 503, message: string, options?: ErrorOptions) {
    super(message, options);
    this.status = status;
  }
}
