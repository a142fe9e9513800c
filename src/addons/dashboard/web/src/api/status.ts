/** What the API server says when it refuses, and what is said when nobody answers. */

export interface Cause {
  field?: string;
  message?: string;
}

/** The server has answered, and not with what was asked for. */
export class Refused extends Error {
  /** False if a proxy in front of the master has answered. */
  isFromMaster = true;

  constructor(
    readonly code: number,
    readonly reason: string,
    message: string,
    readonly causes: Cause[] = [],
  ) {
    super(message);
  }

  /** Asking again may help: nothing is wrong with the question. */
  get passes(): boolean {
    return this.code === 429 || this.code >= 500;
  }

  static of(code: number, body: unknown): Refused {
    const status = (body ?? {}) as { reason?: string; message?: string; details?: { causes?: Cause[] } };
    return new Refused(code, status.reason ?? '', status.message || `the server responded with status code ${code}`, status.details?.causes);
  }
}

/** Nobody has answered. */
export class Unreachable extends Error {}

/** An error as a sentence for people. */
export function words(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
